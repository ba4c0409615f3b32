package chromium

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser"
	"github.com/dodona-project/dodona/internal/process/backoff"
)

// pipeWait is how long a container may take to replace the browser of the previous rehearsal.
const pipeWait = 15 * time.Second

// Connect starts the browser of a service that runs as another user, until ctx ends. The path is a
// socket, or a directory with the named pipes in and out, which a container can serve with only a
// shell. The service reads one line of flags, separated by "|", and passes the rest to the browser.
func Connect(ctx context.Context, path string) (browser.Browser, error) {
	from, to, err := openService(ctx, path)
	if err != nil {
		return nil, err
	}
	pipe := chromedp.NewPipeConn(from, to)
	if _, err := io.WriteString(to, "--"+strings.Join(flags, "|--")+"|about:blank\n"); err != nil {
		return nil, errors.Join(err, pipe.Close())
	}
	allocator, cancel := chromedp.NewAllocatorContext(ctx, service{pipe})
	b, err := start(allocator, func() {
		cancel()
		_ = pipe.Close()
	})
	if err != nil {
		return nil, fmt.Errorf("the browser at %s does not start", path)
	}
	return b, nil
}

func openService(ctx context.Context, path string) (from io.ReadCloser, to io.WriteCloser, err error) {
	if info, err := os.Stat(path); err != nil || !info.IsDir() {
		conn, err := (&net.Dialer{}).DialContext(ctx, "unix", path)
		return conn, conn, err
	}
	ctx, cancel := context.WithTimeout(ctx, pipeWait)
	defer cancel()
	for {
		from, to, err = openPipes(ctx, path)
		if err == nil || backoff.Sleep(ctx, pollTime) != nil {
			return from, to, err
		}
	}
}

// openPipes fails unless the service is waiting on in.
func openPipes(ctx context.Context, directory string) (from, to *os.File, err error) {
	to, err = openPipe(directory, "in", os.O_WRONLY)
	if err != nil {
		return nil, nil, err
	}
	from, err = openPipe(directory, "out", os.O_RDONLY)
	if err != nil {
		return nil, nil, errors.Join(err, to.Close())
	}
	if err := awaitGreeting(ctx, from); err != nil {
		return nil, nil, errors.Join(err, to.Close(), from.Close())
	}
	return from, to, nil
}

// awaitGreeting reads the byte that the service writes once it has opened out. Until then, the pipe
// reports its end.
func awaitGreeting(ctx context.Context, from *os.File) error {
	defer context.AfterFunc(ctx, func() { _ = from.Close() })()
	for {
		_, err := from.Read(make([]byte, 1))
		if err != io.EOF || backoff.Sleep(ctx, pollTime) != nil {
			return err
		}
	}
}

// openPipe follows no link out of the directory, because the browser can write there.
func openPipe(directory, name string, mode int) (*os.File, error) {
	root, err := os.OpenRoot(directory)
	if err != nil {
		return nil, err
	}
	defer func() { _ = root.Close() }()
	return root.OpenFile(name, mode|syscall.O_NONBLOCK, 0)
}

// A service is an allocator for a browser that another program has started.
type service struct{ pipe *chromedp.PipeConn }

func (s service) Allocate(ctx context.Context, options ...chromedp.BrowserOption) (*chromedp.Browser, error) {
	return chromedp.NewBrowserTransport(ctx, s.pipe, options...)
}

func (service) Attaches() bool { return true }

func (service) Wait() {}
