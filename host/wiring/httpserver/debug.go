package httpserver

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"net/http/pprof"
	"os"
	"path/filepath"
	"time"
)

// listenDebug returns a server for Go's profiles and its Unix socket. Profiles expose the
// process's memory, so only this user may open the socket. Its directory must not be
// writable by other users, who could replace the socket.
func listenDebug(path string) (*http.Server, net.Listener, error) {
	dir, err := os.Stat(filepath.Dir(path))
	if err != nil {
		return nil, nil, fmt.Errorf("debug.socket: %w", err)
	}
	if mode := dir.Mode().Perm(); mode&0o022 != 0 {
		return nil, nil, fmt.Errorf("debug.socket: the directory of %s has mode %04o but must be writable only by its owner", path, mode)
	}
	if stale, err := os.Lstat(path); err == nil && stale.Mode()&fs.ModeSocket != 0 { // left by a killed host
		_ = os.Remove(path)
	}
	listener, err := net.Listen("unix", path)
	if err != nil {
		return nil, nil, fmt.Errorf("debug.socket: %w", err)
	}
	if err := os.Chmod(path, 0o600); err != nil {
		return nil, nil, errors.Join(fmt.Errorf("debug.socket: %w", err), listener.Close())
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /debug/pprof/", pprof.Index)
	mux.HandleFunc("GET /debug/pprof/cmdline", pprof.Cmdline)
	mux.HandleFunc("GET /debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("GET /debug/pprof/symbol", pprof.Symbol)
	mux.HandleFunc("GET /debug/pprof/trace", pprof.Trace)
	return &http.Server{Handler: mux, ReadHeaderTimeout: 5 * time.Second, MaxHeaderBytes: 8 << 10}, listener, nil
}
