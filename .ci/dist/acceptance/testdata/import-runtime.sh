#!/bin/bash
# import-runtime.sh NAME PATH... makes an image of busybox, those files of the test machine and the
# libraries that they use. A test machine can download no image.
set -euo pipefail
base=$(mktemp -d)
install -D /bin/busybox "$base/bin/busybox"
chroot "$base" /bin/busybox --install -s /bin
install -d -m 1777 "$base/tmp"
install -D -m 644 /dev/stdin "$base/etc/passwd" <<<$'root:x:0:0::/root:/bin/sh\napp:x:1234:1234::/tmp:/bin/sh'
libraries=$(find -L "${@:2}" -type f \( -name '*.so' -o -name '*.node' -o -path '/usr/bin/*' \) -exec ldd {} + 2>/dev/null | grep -oP '\s\K/(usr/)?lib\S*' | sort -u) || true
tar -ch --ignore-failed-read "${@:2}" $libraries 2>/dev/null | tar -xC "$base"
chmod 755 "$base"
tar -cC "$base" . | docker import - "$1"
rm -r "$base"
