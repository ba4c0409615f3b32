package workload

import (
	"slices"
	"time"

	"github.com/spf13/pflag"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/sidecar"
	"github.com/dodona-project/dodona/internal/tunnel"
)

const (
	maxCalls = 100

	// StreamGrace is how long a stream stays open after its variant is withdrawn, as in dona proxy.
	StreamGrace = 30 * time.Second
)

// CallFlags specify the local ports through which a command calls services.
type CallFlags struct {
	Texts           []string
	DeadPeerTimeout time.Duration

	Calls []sidecar.Call // set by Parse
}

// AddDeadPeerTimeout adds the flag, which applies to the connections of subject.
func (c *CallFlags) AddDeadPeerTimeout(f *pflag.FlagSet, subject string) {
	usage := "reset a connection of " + subject + " when the other machine has not responded for this long"
	f.DurationVar(&c.DeadPeerTimeout, "dead-peer-timeout", tunnel.DefaultDeadPeerTimeout, usage)
}

// Parse validates the flags. source is the flag or command that Texts follow. Without a command to
// run, there is no environment in which to pass an address.
func (c *CallFlags) Parse(source string, hasCommand bool) error {
	if c.DeadPeerTimeout < tunnel.MinDeadPeerTimeout || c.DeadPeerTimeout > tunnel.MaxDeadPeerTimeout {
		return cliapp.Usagef("--dead-peer-timeout must be between %s and %s, got %s", tunnel.MinDeadPeerTimeout, tunnel.MaxDeadPeerTimeout, c.DeadPeerTimeout)
	}
	if len(c.Texts) > maxCalls {
		return cliapp.Usagef("%s names %d services; the limit is %d", source, len(c.Texts), maxCalls)
	}
	for _, text := range c.Texts {
		call, err := sidecar.ParseCall(text)
		switch {
		case err != nil:
			return cliapp.Usagef("%s %v", source, err)
		case slices.ContainsFunc(c.Calls, func(other sidecar.Call) bool { return other.Service == call.Service }):
			return cliapp.Usagef("%s names %s twice", source, call.Service)
		case call.Address == "" && !hasCommand:
			return cliapp.Usagef("without a command, %s requires a port, such as %[1]s %s=8001", source, text)
		}
		c.Calls = append(c.Calls, call)
	}
	return nil
}
