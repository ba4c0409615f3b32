package cache

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/spec/person"
	"github.com/dodona-project/dodona/internal/text/atomicfile"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// ErrOutdated is part of the error of a save after which a restart could bring back a withdrawn rule.
var ErrOutdated = errors.New("the outdated file cannot be deleted")

// A replacement is the new content of a file with rules.
type replacement struct {
	name    string
	content []byte
	durable bool        // a power failure must not bring back the previous content
	revokes func() bool // whether the file on disk allows something that content does not
}

// replaceRules deletes a file that it cannot replace, if that has a withdrawn rule. A process
// without a file waits for a host, which is safer.
func (d *Dir) replaceRules(r replacement) error {
	write := atomicfile.WriteUnsynced
	if r.durable {
		write = atomicfile.Write
	}
	file := filepath.Join(d.Path, r.name)
	err := write(file, r.content)
	if err == nil || !d.exists(r.name) || !r.revokes() {
		return err
	}
	if removeErr := d.remove(r.name); removeErr != nil {
		return fmt.Errorf("%w; %w: %w", err, ErrOutdated, removeErr)
	}
	d.sync()
	return write(file, r.content) // a full disk may have space now
}

func (d *Dir) sync() {
	if dir, err := os.Open(d.Path); err == nil {
		_ = dir.Sync() // not all file systems support it
		_ = dir.Close()
	}
}

// SameRules reports whether two snapshots agree on where calls may go, and how.
func SameRules(a, b *donav1.ConfigSnapshot) bool {
	sameRegions := proto.Equal(a.GetBoundaries(), b.GetBoundaries()) && proto.Equal(a.GetResidency(), b.GetResidency())
	return sameRegions && proto.Equal(a.GetConnection(), b.GetConnection()) && !primaryMoved(a, b)
}

// primaryMoved reports whether a primary has a new address. Another endpoint may get its previous one.
func primaryMoved(a, b *donav1.ConfigSnapshot) bool {
	if b.GetConnection().GetPrimary() == "" || len(b.GetEndpoints()) == 0 {
		return false
	}
	return len(a.GetEndpoints()) == 0 || a.GetEndpoints()[0].GetAddress() != b.GetEndpoints()[0].GetAddress()
}

// revokesRoutes reports whether old may allow a call that next forbids.
func revokesRoutes(old, next *donav1.ConfigSnapshot) bool {
	confined := next.GetBoundaries() != nil && !next.GetBoundaries().GetExempt()
	restricted := confined || len(next.GetResidency().GetAllowedRegions()) > 0
	hasConnectionRules := next.GetConnection() != nil || old.GetConnection().GetTcp()
	return (restricted || hasConnectionRules) && !SameRules(old, next)
}

// revokesCallers reports whether old may admit a caller that next rejects.
func revokesCallers(old, next *donav1.CallerList) bool {
	removed := func(consumer string) bool { return !slices.Contains(next.GetConsumers(), consumer) }
	excluded := func(consumer string) bool { return removed(consumer) && (removed("*") || person.Is(consumer)) }
	if slices.ContainsFunc(old.GetConsumers(), excluded) {
		return true
	}
	rest := proto.CloneOf(old)
	rest.Consumers, rest.Stale = next.GetConsumers(), next.GetStale()
	rest.SilentCertificates = next.GetSilentCertificates() // a cached list admits none of them
	if rest.Tcp != nil {                                   // it only delays a new primary
		rest.Tcp.Waiting = next.GetTcp().GetWaiting()
	}
	return !proto.Equal(rest, next)
}

// revokesIngress reports whether a rule of old was changed or deleted, or may lose requests to a new one.
func revokesIngress(old, next []*donav1.Ingress) bool {
	added := missingFrom(old, next)
	overtaken := func(rule *donav1.Ingress) bool {
		suffix, wildcard := strings.CutPrefix(rule.GetHost(), "*")
		return slices.ContainsFunc(added, func(other *donav1.Ingress) bool {
			return other.GetHost() == rule.GetHost() || wildcard && strings.HasSuffix(other.GetHost(), suffix)
		})
	}
	return len(missingFrom(next, old)) > 0 || slices.ContainsFunc(old, overtaken)
}

// missingFrom returns the rules that list lacks.
func missingFrom(list, rules []*donav1.Ingress) []*donav1.Ingress {
	return slices.DeleteFunc(slices.Clone(rules), func(rule *donav1.Ingress) bool {
		return slices.ContainsFunc(list, func(other *donav1.Ingress) bool { return proto.Equal(rule, other) })
	})
}
