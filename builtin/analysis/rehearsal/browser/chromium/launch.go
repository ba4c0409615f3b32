package chromium

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"

	"github.com/chromedp/chromedp"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser"
)

// ErrNoSandbox means that the system does not allow the browser to create its sandbox.
var ErrNoSandbox = errors.New("the browser cannot create its sandbox")

// Launch starts a browser with its sandbox, until ctx ends. For root, it runs as the user nobody,
// and then also without the sandbox, which is unavailable in most containers.
func Launch(ctx context.Context, program string) (browser.Browser, error) {
	c := command{program: program, sandbox: true, asNobody: os.Geteuid() == 0}
	b, err := c.launch(ctx)
	if errors.Is(err, ErrNoSandbox) && c.asNobody {
		c.sandbox = false
		return c.launch(ctx)
	}
	return b, err
}

// LaunchWithoutSandbox starts a browser with all rights of this process.
func LaunchWithoutSandbox(ctx context.Context, program string) (browser.Browser, error) {
	return command{program: program}.launch(ctx)
}

type command struct {
	program           string
	sandbox, asNobody bool
}

func (c command) launch(ctx context.Context) (browser.Browser, error) {
	home, options, err := c.confine()
	if err != nil {
		return nil, err
	}
	options = append(options, chromedp.ExecPath(c.program), chromedp.UserDataDir(home), chromedp.Flag("no-sandbox", !c.sandbox))
	for _, flag := range flags {
		if name, value, hasValue := strings.Cut(flag, "="); hasValue {
			options = append(options, chromedp.Flag(name, value))
		} else {
			options = append(options, chromedp.Flag(name, true))
		}
	}
	allocator, stop := chromedp.NewExecAllocator(ctx, options...)
	b, err := start(allocator, sync.OnceFunc(func() {
		stop()
		_ = os.RemoveAll(home) // the tabs keep their data in memory
	}))
	switch {
	case err == nil:
		return b, nil
	case c.sandbox && isSandboxError(err):
		return nil, ErrNoSandbox
	}
	return nil, fmt.Errorf("%s does not start: %.200s", c.program, strings.Join(strings.Fields(err.Error()), " "))
}

// isSandboxError reads the browser's output. The zygote is the process that enters the sandbox. A
// browser that exits early may leave only a closed pipe.
func isSandboxError(err error) bool {
	output := strings.ToLower(err.Error())
	return strings.Contains(output, "sandbox") || strings.Contains(output, "zygote") || strings.Contains(output, "lost the connection")
}
