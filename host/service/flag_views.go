package service

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/dodona-project/dodona/host/service/flags"
	"github.com/dodona-project/dodona/host/service/sharing"
	"github.com/dodona-project/dodona/host/snapshot"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	"github.com/dodona-project/dodona/internal/spec/person"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Server-only flags go only to their service and to the services that its sharing rule names.
// Other watchers get a public view, which exists beside the snapshot and beside each of its other
// views. The names are part of a version, so a change of the sharing rule has to make a new one.

// publicSuffix turns the name of a view, or "" for the snapshot itself, into that of its public view.
const publicSuffix = "/public"

// privateFlags is the difference between a snapshot and its public view.
type privateFlags struct {
	causes  map[string]string // from [flags.Private]
	readers []string          // the sharing rule's consumers
}

// readPrivateFlags requires the flags of s.
func (p *Plane) readPrivateFlags(tx store.ReadTx, s, previous *Snapshot) error {
	s.private.causes = previous.private.causes
	if !slices.Equal(s.flags, previous.flags) {
		s.private.causes = flags.Private(s.flagStates)
	}
	if len(s.private.causes) == 0 {
		return nil
	}
	access, err := sharing.Load(tx, s.Config.Service)
	s.private.readers = access.Rule.GetConsumers()
	return corruption.Ignore(err) // a corrupt rule names nobody
}

// flagStates iterates over the flags and segments by key.
func (s *Snapshot) flagStates(yield func(string, *statev1.FlagState) bool) {
	for _, f := range s.flags {
		if !yield(f.id, f.state) {
			return
		}
	}
}

// ServerOnly reports whether a flag is hidden from the tokens that browsers use.
func (s *Snapshot) ServerOnly(flag string) bool {
	at, found := slices.BinarySearchFunc(s.flags, flag, func(f *item[*donav1.FlagRule], flag string) int { return strings.Compare(f.id, flag) })
	return found && s.flags[at].state.Info.GetServerOnly()
}

// readsAllFlags reports whether the workloads of a service get the snapshot's private flags.
func (s *Snapshot) readsAllFlags(caller string) bool {
	named := caller != sharing.Everyone && !person.Is(caller) && slices.Contains(s.private.readers, caller)
	return len(s.private.causes) == 0 || caller == s.Config.Service || named
}

// WhyWithheld explains why the workloads of a service do not get a flag. It is empty if they do.
// shared is the sharing rule, if there is one.
func (s *Snapshot) WhyWithheld(flag, caller string, shared *donav1.SharedService) string {
	fix := fmt.Sprintf("to change that, add %s to the consumers in dona share set %s", caller, s.Config.Service)
	access := sharing.Access{Service: s.Config.Service, Rule: shared, TCP: s.Config.Connection.GetTcp()}
	if !access.Admits(caller) {
		return fmt.Sprintf("%s is not shared with %s; %s", s.Config.Service, caller, fix)
	}
	cause := s.private.causes[flag]
	if cause == "" || s.readsAllFlags(caller) {
		return ""
	}
	what := "is server-only"
	if cause != flag {
		what = "depends on the server-only flag " + cause
	}
	return fmt.Sprintf("%s does not receive this flag, which %s; %s", caller, what, fix)
}

// ReaderView returns the [snapshot.Watcher.View] that selects as view does, without the flags that
// the workloads of the service caller may not read.
func ReaderView(caller string, view func(*snapshot.Built) string) func(*snapshot.Built) string {
	return func(b *snapshot.Built) string {
		name := view(b)
		if b.Carry.(*Snapshot).readsAllFlags(caller) {
			return name
		}
		if b.Views[name] == nil { // such a name selects the snapshot itself
			name = ""
		}
		return name + publicSuffix
	}
}

// addPublicViews gives a snapshot and each of its views a public view, if it has private flags.
func addPublicViews(b *snapshot.Built) {
	s := b.Carry.(*Snapshot)
	if len(s.private.causes) == 0 {
		return
	}
	public := slices.DeleteFunc(slices.Clone(s.flags), func(f *item[*donav1.FlagRule]) bool {
		_, private := s.private.causes[f.id]
		return private
	})
	views := map[string]*snapshot.Built{publicSuffix: s.withFlags(public).built()}
	for name, view := range b.Views {
		views[name+publicSuffix] = view.Carry.(*Snapshot).withFlags(public).built()
	}
	maps.Copy(views, b.Views)
	b.Views = views
}

// withFlags returns a sealed copy of what watchers get, with other flags.
func (s *Snapshot) withFlags(flags []*item[*donav1.FlagRule]) *Snapshot {
	s = cmp.Or(s.watched, s)
	next := *s
	next.Config, next.flags, next.watched = &donav1.ConfigSnapshot{}, flags, nil
	shallowCopy := next.Config.ProtoReflect()
	s.Config.ProtoReflect().Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		shallowCopy.Set(field, value)
		return true
	})
	next.Config.Flags = messages(flags)
	next.seal()
	return &next
}
