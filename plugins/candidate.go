package plugins

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/structpb"
)

// A Candidate is a plugin process that runs beside the serving one, with the same settings. It
// gets only the calls that are made through it, and they do not affect the plugin's status.
// Its methods ignore their ID argument.
type Candidate struct {
	s *supervisor
	g *generation
}

// Try starts file with the settings of id, checks that it becomes healthy and accepts
// configs, and stops it. It closes file.Program and does not affect the serving process.
// The plugin need not be known. An error names a rejected configuration by its ID.
func (h *Host) Try(ctx context.Context, id ID, file File, configs []Instance) error {
	return h.TryCandidate(ctx, id, file, configs, func(*Candidate) {})
}

// TryCandidate is like Try, but calls use before it stops the process.
func (h *Host) TryCandidate(ctx context.Context, id ID, file File, configs []Instance, use func(*Candidate)) error {
	s, ok := h.known(id)
	if !ok {
		s = &supervisor{host: h, id: id, logger: h.options.Logger.With("kind", string(id.Kind), "plugin", id.Name)}
	}
	return s.try(ctx, file, nil, configs, use)
}

// TryCommands calls use with a process of an exec built-in that prefers the commands in dir.
func (h *Host) TryCommands(ctx context.Context, id ID, dir string, use func(*Candidate)) error {
	s, err := h.find(id)
	if err != nil {
		return err
	}
	file, err := s.find()
	if err != nil {
		return err
	}
	return s.try(ctx, file, map[string]string{CommandDirEnv: dir}, nil, use)
}

func (s *supervisor) try(ctx context.Context, file File, env map[string]string, configs []Instance, use func(*Candidate)) error {
	if !s.host.started.Load() || s.host.stopping() {
		file.close()
		return fmt.Errorf("the host is not running: %w", ErrAway)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.host.ctx, cancel)()
	l := s.launchOf(file)
	maps.Copy(l.config.HostEnv, env)
	g, err := start(ctx, l)
	if err != nil {
		return err
	}
	defer g.discard()
	if err = s.accepts(ctx, g, configs); err == nil {
		use(&Candidate{s, g})
	}
	return err
}

// Call is like [Host.Call]. The deadline of ctx is the time that the call requests.
func (c *Candidate) Call(ctx context.Context, id ID, in Instance, method string, do func(context.Context, grpc.ClientConnInterface) error) (Identity, error) {
	return c.CallWithin(ctx, time.Until(deadlineOf(ctx)), id, in, method, do)
}

// CallWithin is like [Host.CallWithin].
func (c *Candidate) CallWithin(ctx context.Context, within time.Duration, _ ID, in Instance, method string, do func(context.Context, grpc.ClientConnInterface) error) (Identity, error) {
	g := c.g
	limited, cancel := context.WithTimeout(ctx, min(within, c.s.deadline(within)))
	defer cancel()
	defer g.output.mask.hide(secretsOf(ctx))()
	defer g.output.mask.hide(inlineSecrets(g.schema(), in.Config))()
	err := g.ready(limited, in, false)
	if err == nil {
		err = do(limited, g.conn)
	}
	if err != nil {
		err = c.s.host.classify(ctx, limited, g, method, err, false)
	}
	return Identity{Name: g.id.Name, Version: g.description.version, mask: g.output.mask}, err
}

// Validate checks that the candidate accepts a configuration.
func (c *Candidate) Validate(ctx context.Context, _ ID, config *structpb.Struct) error {
	return c.g.ready(ctx, InstanceFor("validate", config), false)
}

// Reject returns the error for an invalid response.
func (c *Candidate) Reject(_ ID, reason, detail string) *AnswerError {
	return &AnswerError{Plugin: c.g.id, Reason: reason, Detail: detail}
}

// Capable reports whether the candidate declares a capability.
func (c *Candidate) Capable(_ ID, capability string) bool {
	return slices.Contains(c.g.description.abilities, capability)
}
