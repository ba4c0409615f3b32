package register

import (
	"cmp"
	"io"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
	"golang.org/x/term"

	"github.com/dodona-project/dodona/internal/process/childproc"
)

// openChannel returns a pseudoterminal for a destination that is a terminal, and otherwise a pipe.
// Many programs buffer their output or leave out its colors unless they write to a terminal.
func openChannel(destination io.Writer) (r, w *os.File, err error) {
	if file, ok := destination.(*os.File); ok && term.IsTerminal(int(file.Fd())) {
		if r, w, err = openTerminalLike(int(file.Fd())); err == nil {
			return r, w, nil
		}
	}
	if r, w, err = os.Pipe(); err == nil {
		// The command may become another user, and then open /dev/stderr. The pipe has no name, so only
		// a process that may inspect this one or the command can reach it.
		_ = w.Chmod(0o666)
		enlarge(w)
	}
	return r, w, err
}

// enlarge makes a pipe as large as the system allows. When it is full, Node.js queues its output and
// discards that on process.exit, and the long lines of several processes get mixed.
func enlarge(pipe *os.File) {
	const defaultCapacity = 64 << 10
	for size := childproc.MaxPipeCapacity; size > defaultCapacity; size /= 2 {
		if _, err := unix.FcntlInt(pipe.Fd(), unix.F_SETPIPE_SZ, size); err == nil {
			return
		}
	}
}

func openTerminalLike(terminal int) (r, w *os.File, err error) {
	master, err := unix.Open("/dev/ptmx", unix.O_RDWR|unix.O_NOCTTY|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, nil, err
	}
	r = os.NewFile(uintptr(master), "/dev/ptmx")
	number, err := unix.IoctlGetUint32(master, unix.TIOCGPTN)
	if err = cmp.Or(err, unix.IoctlSetPointerInt(master, unix.TIOCSPTLCK, 0)); err == nil {
		_, err = term.MakeRaw(master) // only the real terminal translates line ends
	}
	if err == nil {
		w, err = os.OpenFile("/dev/pts/"+strconv.FormatUint(uint64(number), 10), os.O_RDWR|unix.O_NOCTTY, 0)
	}
	if err != nil {
		_ = r.Close()
		return nil, nil, err
	}
	var original unix.Stat_t
	if unix.Fstat(terminal, &original) == nil {
		_ = w.Chown(int(original.Uid), int(original.Gid)) // only root can, and only its command can become that user
	}
	if size, err := unix.IoctlGetWinsize(terminal, unix.TIOCGWINSZ); err == nil {
		_ = unix.IoctlSetWinsize(master, unix.TIOCSWINSZ, size) // a program can do without it
	}
	return r, w, nil
}
