// Package sdnotify reports readiness to systemd, for units with Type=notify.
package sdnotify

import (
	"fmt"
	"net"
	"os"
	"time"
)

// variable is the environment variable in which systemd names its socket.
const variable = "NOTIFY_SOCKET"

// sendTimeout limits the wait for space in the socket's queue.
const sendTimeout = 10 * time.Second

// Ready reports that the program has started. It does nothing outside a unit that expects
// the report, and may be called more than once. A failure is written to standard error,
// which is the unit's log.
func Ready() {
	if path := os.Getenv(variable); path != "" {
		if err := send(path, "READY=1"); err != nil {
			_, _ = fmt.Fprintln(os.Stderr, "cannot report readiness to systemd:", err)
		}
	}
}

func send(path, message string) error {
	conn, err := net.Dial("unixgram", path) // a leading @ selects an abstract socket
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.SetWriteDeadline(time.Now().Add(sendTimeout)); err != nil {
		return err
	}
	_, err = conn.Write([]byte(message))
	return err
}
