//go:build unix

package chromium

import (
	"errors"
	"os"
	"os/exec"
	"runtime"
	"syscall"

	"github.com/chromedp/chromedp"

	"github.com/dodona-project/dodona/internal/process/childproc"
)

const nobody = 65534

// limitMemory gives each process of the browser 1 GiB. The limit of the JavaScript heap does not
// cover buffers or the document.
const limitMemory = `ulimit -d 1048576; ulimit -c 0; exec "$0" "$@"`

// confine returns a new home directory, and the options that keep this process's secrets from the browser.
func (c command) confine() (home string, _ []chromedp.ExecAllocatorOption, err error) {
	parent := ""
	if c.asNobody || len(os.TempDir()) > 40 { // TMPDIR may be private, or too long for the browser's sockets
		parent = "/tmp"
	}
	if home, err = os.MkdirTemp(parent, "dona-browser"); err != nil {
		return "", nil, err
	}
	attributes := childproc.Attributes()
	if c.asNobody {
		if err := os.Chown(home, nobody, nobody); err != nil {
			return "", nil, errors.Join(err, os.Remove(home))
		}
		attributes.Credential = &syscall.Credential{Uid: nobody, Gid: nobody}
	}
	modify := func(cmd *exec.Cmd) {
		cmd.Dir, cmd.SysProcAttr = home, attributes
		if runtime.GOOS == "linux" {
			cmd.Path, cmd.Args = "/bin/sh", append([]string{"sh", "-c", limitMemory}, cmd.Args...)
		}
		cmd.Cancel = func() error {
			childproc.SignalGroup(cmd.Process.Pid, syscall.SIGKILL)
			return nil
		}
	}
	environment := chromedp.Env("HOME="+home, "TMPDIR="+home, "PATH="+os.Getenv("PATH"))
	return home, []chromedp.ExecAllocatorOption{chromedp.ModifyCmdFunc(modify), chromedp.NoInheritEnv, environment}, nil
}
