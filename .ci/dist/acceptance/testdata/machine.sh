#!/bin/bash
# Runs systemd in private namespaces, on a copy-on-write view of this machine's root.
#
#   machine.sh boot DIR             run until the machine powers off; DIR keeps its disk
#   machine.sh run DIR COMMAND...   run a command in the machine
#   machine.sh cut DIR              cut its power
#
# DIR must be an absolute path on a tmpfs. DIR/share is /mnt in the machine. The machine has
# only a loopback interface; "ip link add ... netns $(cat DIR/pid)" gives it another.
set -eu
export PATH=/usr/sbin:/usr/bin:/sbin:/bin
verb=$1 dir=$2
shift 2
confine=(setpriv --bounding-set -sys_time,-sys_module,-sys_rawio,-syslog,-audit_control,-audit_read,-audit_write env -i "PATH=$PATH")

case $verb in
run) exec nsenter --target "$(cat "$dir/pid")" --all "${confine[@]}" HOME=/root "TERM=${TERM:-dumb}" "$@" ;;
cut) kill -KILL "$(cat "$dir/pid")" ;;
boot)
  mkdir -p "$dir"/{upper,work,root,share}
  parent=$(findmnt -n -t cgroup2 -o TARGET | head -1)$(sed -n 's/^0:://p' /proc/self/cgroup)
  cgroup=$(mktemp -d "$parent/dodona-test.XXXXXX")
  chmod 755 "$cgroup"
  trap 'rm -f "$dir/pid"; find "$cgroup" -depth -type d -delete' EXIT
  (
    echo 0 >"$cgroup/cgroup.procs"
    exec unshare --pid --net --mount --uts --ipc --cgroup --kill-child "$0" init "$dir"
  )
  ;;
init)
  read -r pid _ </proc/self/stat # in the caller's PID namespace
  mount -t overlay overlay -o "lowerdir=/,upperdir=$dir/upper,workdir=$dir/work" "$dir/root"
  cd "$dir/root"
  if [ ! -e "$dir/prepared" ]; then # start no service of the real machine, except for the journal
    rm -rf etc/systemd/system/* etc/rc?.d/* usr/lib/systemd/system-generators etc/{fstab,hosts,resolv.conf,machine-id}
    find usr/lib/systemd/system/*.target.wants -type l ! -name systemd-journald.service ! -name systemd-journal-flush.service ! -name 'dbus.*' -delete
    ln -s /dev/null etc/systemd/system/systemd-journald-audit.socket
    echo '127.0.0.1 localhost' >etc/hosts
    tr -d - </proc/sys/kernel/random/uuid >etc/machine-id
    touch "$dir/prepared"
  fi
  mount -t proc proc proc
  mount --bind proc/sys/net proc/sys/net # stays writable for Docker, and has only this machine's settings
  mount --rbind proc/sys proc/sys
  mount -o remount,bind,ro proc/sys
  mount -t sysfs -o ro sysfs sys
  mount -t cgroup2 cgroup2 sys/fs/cgroup
  mount -t tmpfs -o mode=755 run run
  mount -t tmpfs tmp tmp
  mount -t tmpfs -o mode=755 dev dev
  cp -a /dev/{null,zero,full,random,urandom,tty} dev/
  mkdir dev/pts
  mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
  ln -s pts/ptmx dev/ptmx
  mount --bind "$dir/share" mnt
  mkdir run/outside
  pivot_root . run/outside
  exec 3>"/run/outside$dir/pid"
  umount -l /run/outside
  mount --make-rshared /
  echo "$pid" >&3 # from here on, "run" cannot reach the real root
  exec "${confine[@]}" container=test /lib/systemd/systemd --unit=multi-user.target 3>&-
  ;;
*)
  echo "unknown command $verb" >&2
  exit 2
  ;;
esac
