package plugintest

import (
	"bufio"
	"debug/buildinfo"
	"io"
	"os"
	"strings"
)

// advice has the fixes whose wording depends on a plugin's language.
type advice struct {
	cancel      string // a call runs on after its deadline
	concurrency string // the name of the setting
	crash       string
	timeout     string // a probe's reply to an unresponsive endpoint
	noData      string // the empty reply
	logger      string
	leaks       string
}

var (
	goAdvice = advice{
		cancel:      "honor context cancellation: pass ctx to blocking calls, select on ctx.Done() and check it in loops",
		concurrency: "MaxConcurrency",
		crash:       "recover from panics in goroutines you start; the SDK recovers only in the call's own goroutine",
		timeout:     "when ctx expires, return FAILURE with ERROR_CLASS_TIMEOUT or the context error",
		noData:      "nil",
		logger:      "use plugin.Logger or hclog with JSONFormat",
		leaks:       "close files and response bodies, stop goroutines when ctx is done, and limit map sizes",
	}
	pythonAdvice = advice{
		cancel:      "pass call.timeout to everything that blocks, and check call.deadline in loops",
		concurrency: "max_concurrency",
		crash:       "raise an exception to fail a call; do not call os._exit, and check your inputs before you pass them to native code",
		timeout:     "pass call.timeout to everything that blocks, and return check_error(error) when it expires",
		noData:      "None",
		logger:      "use the logging module instead of sys.stderr, and capture the output of child processes",
		leaks:       "close files and connections with a with statement, join your threads, and limit the size of caches",
	}
	nodeAdvice = advice{
		cancel:      "pass call.signal to everything that waits, or call.timeout if it accepts no signal, and check call.signal.aborted in loops",
		concurrency: "maxConcurrency",
		crash:       "throw an error to fail a call; do not call process.exit, and check your inputs before you pass them to native code",
		timeout:     "pass call.signal to everything that waits, and return checkError(error, call) when it aborts",
		noData:      "{}",
		logger:      "use console instead of process.stderr, and capture the output of child processes",
		leaks:       "close sockets and clients in a finally block, read or cancel response bodies, clear timers, and limit the size of caches",
	}
	protocolAdvice = advice{
		cancel:      "stop a call's work when gRPC cancels it or its deadline passes",
		concurrency: "max_concurrency",
		crash:       "return an error to fail a call, and keep the process running",
		timeout:     "when the request's timeout expires, return FAILURE with ERROR_CLASS_TIMEOUT",
		noData:      "an empty reply",
		logger:      "capture the output of libraries and child processes",
		leaks:       "close files and connections, stop threads when the call ends, and limit the size of caches",
	}
)

// advice recognizes the target's language by its file. A wrapper script gets the protocol's terms.
func (t Target) advice() advice {
	if t.local != nil {
		return goAdvice
	}
	file, err := os.Open(t.path)
	if err != nil {
		return protocolAdvice
	}
	defer func() { _ = file.Close() }()
	first, _ := bufio.NewReader(io.LimitReader(file, 256)).ReadString('\n') // it may have no end
	if command, isScript := strings.CutPrefix(first, "#!"); isScript {
		return scriptAdvice(command)
	}
	if _, err := buildinfo.Read(file); err == nil {
		return goAdvice
	}
	return protocolAdvice
}

func scriptAdvice(command string) advice {
	for word := range strings.FieldsSeq(command) {
		switch program := word[strings.LastIndex(word, "/")+1:]; {
		case strings.HasPrefix(program, "python"):
			return pythonAdvice
		case strings.HasPrefix(program, "node"):
			return nodeAdvice
		}
	}
	return protocolAdvice
}
