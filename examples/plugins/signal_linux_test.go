package plugins_test

import (
	"bufio"
	"context"
	"encoding/pem"
	"fmt"
	"net/http/httptest"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"testing"
	"time"
)

// The kernel may deliver a signal to any thread, but Python runs handlers only in the
// main one, which must therefore wake up.
func TestPythonExampleStopsWhenAnotherThreadReceivesSIGTERM(t *testing.T) {
	t.Parallel()
	plugin, path := pythonExample(t)
	server := httptest.NewTLSServer(nil) // only for a certificate
	server.Close()
	lifeline, host, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _, _ = lifeline.Close(), host.Close() }()
	sockets, err := os.MkdirTemp("", "plugin") // t.TempDir is too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = os.RemoveAll(sockets) }()

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, plugin)
	cmd.ExtraFiles, cmd.Stderr = []*os.File{lifeline}, t.Output()
	cmd.Env = []string{
		"PATH=" + path, "DONA_PLUGIN=dona-plugin-v1", "DONA_PLUGIN_LIFELINE=3",
		"PLUGIN_PROTOCOL_VERSIONS=1", "PLUGIN_UNIX_SOCKET_DIR=" + sockets,
		"PLUGIN_CLIENT_CERT=" + string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})),
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	if _, err := bufio.NewReader(stdout).ReadString('\n'); err != nil {
		t.Fatalf("read the handshake: %v (%v)", err, cmd.Wait())
	}
	if err := syscall.Tgkill(cmd.Process.Pid, otherThread(t, cmd.Process.Pid), syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if err := cmd.Wait(); err != nil {
		t.Errorf("the plugin did not exit by itself after SIGTERM: %v", err)
	}
}

// otherThread returns the ID of a thread of the process that is not its main thread.
func otherThread(t *testing.T, pid int) int {
	t.Helper()
	threads, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
	if err != nil {
		t.Fatal(err)
	}
	for _, thread := range threads {
		if id, err := strconv.Atoi(thread.Name()); err == nil && id != pid {
			return id
		}
	}
	t.Fatal("the plugin has only one thread")
	return 0
}
