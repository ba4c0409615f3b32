package cliapp

import "context"

// IgnoreBrokenPipe does nothing, because Windows has no SIGPIPE.
func IgnoreBrokenPipe() {}

// WaitStdoutClosed returns false immediately. On Windows, only a write detects a closed pipe.
func WaitStdoutClosed(context.Context) bool { return false }

// ErrWindows is returned by commands that require the host's code, which is Unix only.
var ErrWindows = Failf("UNIMPLEMENTED", "not supported on Windows; run this command on the host's machine")
