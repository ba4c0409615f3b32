package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"strings"

	"github.com/hashicorp/go-hclog"

	"github.com/dodona-project/dodona/host"
	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

// adopt accepts a foreign store. It takes the same settings as the host.
func adopt(args, environ []string, stdout, stderr io.Writer) int {
	fail := func(code int, problem any) int {
		_, _ = fmt.Fprintln(stderr, "dona-host adopt:", problem)
		return code
	}
	flags := flag.NewFlagSet("dona-host adopt", flag.ContinueOnError)
	reason := flags.String("reason", "", "")
	file, given, done, code := parse(flags, args, environ, stdout, stderr)
	if done {
		return code
	}
	if strings.TrimSpace(*reason) == "" {
		return fail(exitUsage, "--reason is required: explain for the audit log why the data loss is accepted")
	}
	if err := limits.Text(*reason, limits.ReasonLen); err != nil {
		return fail(exitUsage, "--reason "+err.Error())
	}
	cfg, err := config.Load(file, environ, given)
	if err != nil {
		return badConfig(stderr, err)
	}
	warnings, err := host.AdoptStore(context.Background(), cfg, *reason, hclog.NewNullLogger())
	if errors.Is(err, store.ErrRefused) {
		return fail(exitRefused, err)
	} else if err != nil {
		return fail(exitFailed, err)
	}
	_, _ = fmt.Fprintln(stdout, "adopted the store with its current contents; start this host, and the others follow")
	_, _ = fmt.Fprintln(stdout, "clients get no updates until you restore the configuration and run dona store release")
	for _, warning := range warnings {
		_, _ = fmt.Fprintln(stdout, "warning:", warning)
	}
	return exitOK
}
