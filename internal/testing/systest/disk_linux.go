package systest

import (
	"errors"

	"golang.org/x/sys/unix"
)

// limitFileSize changes only the soft limit, which needs no privileges to undo.
func limitFileSize(pid int, full bool) error {
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_FSIZE, &limit); err != nil {
		return err
	}
	if full {
		limit.Cur = 0
	}
	if err := unix.Prlimit(pid, unix.RLIMIT_FSIZE, &limit, nil); !errors.Is(err, unix.ESRCH) {
		return err
	}
	return nil
}

func mountTmpfs(dir, size string) (unmount func() error, err error) {
	return func() error { return unix.Unmount(dir, unix.MNT_DETACH) }, unix.Mount("tmpfs", dir, "tmpfs", 0, "mode=700,size="+size)
}
