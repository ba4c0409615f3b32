package e2e

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

var dist = flag.String("dist", "", "absolute path of the output of .ci/dist; enables TestKubelet, which requires root")

const cgroupRoot = "/sys/fs/cgroup"

// enterNode is the init process of the node's namespaces. It makes the machine's files
// and sysctls read-only, and replaces those that a kubelet must write with private ones.
const enterNode = `mount() { command mount --no-mtab "$@"; }
cd "$E2E_PROGRAMS"
mount --bind . .
cd "$PWD"
mkdir lib log lib/tmp sysctl
mount --bind lib /var/lib
mount --bind log /var/log
mount -t tmpfs run /run
mount --make-shared /var/lib
mount --make-shared /run
mount -o remount,bind,ro /

mount --bind /proc/sys /proc/sys
mount --bind /proc/sys/net /proc/sys/net
for name in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops kernel/keys/root_maxkeys kernel/keys/root_maxbytes; do
	[ -e /proc/sys/$name ] || continue
	cat /proc/sys/$name >sysctl/${name##*/}
	mount --bind sysctl/${name##*/} /proc/sys/$name
done
mount -o remount,bind,ro /proc/sys

# Mounting a hierarchy again shows only this namespace's part of it.
hierarchies=$(grep " /sys/fs/cgroup/" /proc/mounts)
umount --no-mtab --lazy /sys
mount -t sysfs sysfs /sys
mount -o remount,bind,ro /sys
mount -t tmpfs -o mode=755 cgroups /sys/fs/cgroup
echo "$hierarchies" | while read -r source target type options _; do
	mkdir "$target"
	mount -t "$type" -o "$(echo "$options" | sed 's/,release_agent=[^,]*//')" "$source" "$target"
done

cd "$0"
TMPDIR=/var/lib/tmp "$@" &
wait $! # also reaps the orphans of containers`

// rerunAsNode runs the tests as root in namespaces and cgroups of their own, and then
// checks that the machine is unchanged.
func rerunAsNode() (err error) {
	for _, tool := range strings.Fields("busybox containerd ctr etcd helm ip kube-apiserver kube-controller-manager kube-proxy kube-scheduler kubectl kubelet nft runc unshare " + cniDir + "/bridge") {
		if _, err := exec.LookPath(tool); err != nil {
			return errors.New("missing tool: " + tool)
		}
	}
	if _, err := os.Stat(cgroupRoot + "/memory/tasks"); err != nil || os.Geteuid() != 0 {
		return errors.New("TestKubelet requires root and cgroup v1")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	dir, err := os.MkdirTemp("", "dona-kubelet")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	build := exec.CommandContext(ctx, "go", "build", "-ldflags=-s -w", "-o", dir, "./testdata/app")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		return fmt.Errorf("build the application: %w\n%s", err, out)
	}

	before := sysctls()
	cgroups, err := createCgroups(filepath.Base(dir))
	defer func() { err = errors.Join(err, removeCgroups(cgroups), compareSysctls(before, sysctls())) }()
	if err != nil {
		return err
	}
	wd, err := os.Getwd()
	if err != nil {
		return err
	}
	const join = `for dir in $CGROUPS; do echo $$ >"$dir/cgroup.procs"; done
		exec unshare --net --mount --pid --uts --ipc --cgroup --mount-proc --kill-child sh -ec "$@"`
	cmd := exec.CommandContext(ctx, "sh", append([]string{"-ec", join, "sh", enterNode, wd}, os.Args...)...)
	cmd.Env = append(os.Environ(), "E2E_PROGRAMS="+dir, "CGROUPS="+strings.Join(cgroups, " "))
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd.Run()
}

// createCgroups creates a child of this process's cgroup in every mounted hierarchy.
func createCgroups(name string) (created []string, err error) {
	own, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return nil, err
	}
	for line := range strings.Lines(string(own)) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3)
		hierarchy := strings.TrimPrefix(fields[1], "name=")
		if hierarchy == "" {
			hierarchy = "unified"
		}
		parent := filepath.Join(cgroupRoot, hierarchy, fields[2])
		dir := filepath.Join(parent, name)
		if err := os.Mkdir(dir, 0o755); errors.Is(err, fs.ErrNotExist) && hierarchy == "unified" {
			continue // listed even if it is not mounted
		} else if err != nil {
			return created, err
		}
		created = append(created, dir)
		if hierarchy != "cpuset" {
			continue
		}
		for _, file := range []string{"/cpuset.cpus", "/cpuset.mems"} { // empty in a new cgroup
			value, err := os.ReadFile(parent + file)
			if err = errors.Join(err, os.WriteFile(dir+file, value, 0)); err != nil {
				return created, err
			}
		}
	}
	return created, nil
}

// removeCgroups fails if a process is left, because that keeps its cgroup busy.
func removeCgroups(roots []string) error {
	for begin := time.Now(); ; time.Sleep(100 * time.Millisecond) {
		var dirs []string
		for _, root := range roots {
			_ = filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
				if err == nil && entry.IsDir() {
					dirs = append(dirs, path)
				}
				return nil
			})
		}
		if len(dirs) == 0 {
			return nil
		} else if time.Since(begin) > patience {
			return fmt.Errorf("cgroups were left behind: %v", dirs)
		}
		for _, dir := range slices.Backward(dirs) {
			_ = os.Remove(dir) // the next round finds it again
		}
	}
}

// sysctls returns the settings that root can read and write.
func sysctls() map[string]string {
	values := map[string]string{}
	_ = filepath.WalkDir("/proc/sys", func(path string, _ fs.DirEntry, _ error) error {
		info, err := os.Stat(path)
		// ns_last_pid is a counter, and reading stat_refresh is a command.
		if err == nil && info.Mode().IsRegular() && info.Mode()&0o600 == 0o600 && info.Name() != "ns_last_pid" && info.Name() != "stat_refresh" {
			if value, err := os.ReadFile(path); err == nil {
				values[path] = string(value)
			}
		}
		return nil
	})
	return values
}

func compareSysctls(before, after map[string]string) (err error) {
	if before["/proc/sys/vm/overcommit_memory"] == "" {
		return errors.New("cannot read the sysctls")
	}
	for path, value := range before {
		if after[path] != value {
			err = errors.Join(err, fmt.Errorf("%s changed from %q to %q", path, value, after[path]))
		}
	}
	if err == nil {
		fmt.Printf("%d sysctls are unchanged\n", len(before))
	}
	return err
}
