package egress

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/dodona-project/dodona/internal/process/childproc"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

type object = map[string]any

// message is a response, or an event if it has no ID.
type message struct {
	ID                    int64
	SessionID, Method     string
	Params, Result, Error json.RawMessage
}

// rpcConn controls Chromium or Node.js over two pipes, with JSON messages in the format of the
// DevTools protocol. It is safe for concurrent use.
type rpcConn struct {
	childIn, childOut *os.File // the process's ends of the pipes
	onEvent           func(message) error

	writer, reader *os.File
	delimiter      byte
	lastID         atomic.Int64
	pending        sync.Map      // ID → chan message
	closed         chan struct{} // closed once err is set
	err            error
}

func newRPCConn(t *testing.T, delimiter byte) *rpcConn {
	c := &rpcConn{delimiter: delimiter, closed: make(chan struct{})}
	var err error
	c.childIn, c.writer, err = os.Pipe()
	systest.Must(t, err)
	c.reader, c.childOut, err = os.Pipe()
	systest.Must(t, err)
	return c
}

// start runs a command that uses childIn and childOut, until the test ends.
func (c *rpcConn) start(t *testing.T, cmd *exec.Cmd) {
	process, err := childproc.Start(cmd, slog.Default())
	systest.Must(t, errors.Join(err, c.childIn.Close(), c.childOut.Close()))
	go func() {
		c.err = c.read()
		close(c.closed)
	}()
	t.Cleanup(func() {
		process.Kill()
		process.Close()
		systest.Must(t, errors.Join(c.writer.Close(), c.reader.Close()))
		<-c.closed
	})
}

func (c *rpcConn) read() error {
	for in := bufio.NewReader(c.reader); ; {
		text, err := in.ReadBytes(c.delimiter)
		if err != nil {
			return err
		}
		var m message
		if err := json.Unmarshal(text[:len(text)-1], &m); err != nil {
			return err
		}
		if reply, ok := c.pending.Load(m.ID); ok {
			reply.(chan message) <- m
		} else if m.ID == 0 && c.onEvent != nil {
			if err := c.onEvent(m); err != nil {
				return err
			}
		}
	}
}

func (c *rpcConn) write(id int64, session, method string, params object) error {
	command := object{"id": id, "method": method, "params": params}
	if session != "" {
		command["sessionId"] = session
	}
	text, err := json.Marshal(command)
	if err == nil {
		_, err = c.writer.Write(append(text, c.delimiter)) // os.File serializes writes
	}
	return err
}

// notify sends a command and ignores its response.
func (c *rpcConn) notify(session, method string, params object) error {
	return c.write(c.lastID.Add(1), session, method, params)
}

// call sends a command and decodes its result.
func (c *rpcConn) call(ctx context.Context, session, method string, params object, result any) error {
	ctx, cancel := context.WithTimeout(ctx, 2*systest.Patience)
	defer cancel()
	id, reply := c.lastID.Add(1), make(chan message, 1)
	c.pending.Store(id, reply)
	defer c.pending.Delete(id)
	if err := c.write(id, session, method, params); err != nil {
		return err
	}
	select {
	case m := <-reply:
		if m.Error != nil {
			return fmt.Errorf("%s: %s", method, m.Error)
		}
		return json.Unmarshal(m.Result, result)
	case <-c.closed:
		return fmt.Errorf("%s: connection lost: %w", method, c.err)
	case <-ctx.Done():
		return fmt.Errorf("%s: %w", method, ctx.Err())
	}
}
