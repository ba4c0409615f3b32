// Command dona is Dodona's command line for operators; see docs/reference/cli.md. Package internal/cli
// implements it.
package main

import (
	"context"
	"os"
	"runtime"
	"runtime/debug"

	"github.com/dodona-project/dodona/cmd/dona/internal/cli"
	"github.com/dodona-project/dodona/cmd/internal/pid1"
)

func main() {
	pid1.Supervise()
	if len(os.Args) > 1 && (os.Args[1] == "run" || os.Args[1] == "register") {
		shrinkRuntime()
	}
	os.Exit(cli.Main(context.Background(), os.Args[1:]))
}

// shrinkRuntime suits the commands that run beside every instance, and carry at most its traffic. A second
// thread would only search for work at each timer. The application does not inherit these settings.
func shrinkRuntime() {
	if os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(1)
	}
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(25)
	}
}
