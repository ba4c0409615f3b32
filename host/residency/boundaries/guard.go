package boundaries

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/residency/callerledger"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/service/sharing"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	"github.com/dodona-project/dodona/internal/protocol"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// plaintextConnected is how long a plaintext caller counts as connected. The hosts record a busy
// one only once a minute.
const plaintextConnected = 90 * time.Second

// A Guard finds the connected callers that a change of one service would cut off.
type Guard struct {
	store   store.Store
	plane   *service.Plane
	clients []callerledger.Connected
}

// NewGuard reads who is connected now.
func NewGuard(ctx context.Context, st store.Store, plane *service.Plane) (g Guard, err error) {
	g = Guard{store: st, plane: plane}
	err = st.View(ctx, func(tx store.ReadTx) (err error) {
		g.clients, err = callerledger.ListConnected(tx)
		return err
	})
	return g, err
}

// Guards reports whether a request can cut off a caller that it does not name. One that names the
// caller is a revocation, which nothing blocks.
func Guards(request any) bool {
	switch req := request.(type) {
	case *donav1.SetSharedServiceRequest:
		return !req.Force
	case *donav1.ChangeConsumersRequest:
		return !req.Force && slices.Contains(req.Remove, sharing.Everyone)
	case *donav1.SetIngressRequest:
		return !req.Force && len(req.AllowedRegions) > 0
	case *donav1.SetServicePolicyRequest:
		isFalse := func(setting *bool) bool { return setting != nil && !*setting }
		return !req.Force && (req.Residency != nil || slices.ContainsFunc([]*bool{req.CrossBoundary, req.LastResort, req.Plaintext}, isFalse))
	}
	return false
}

var errDiscard = errors.New("boundaries: transaction discarded")

// Check tries a change in a transaction that it discards. It fails if the change does, or if that
// would cut off a caller other than the revoked ones.
func (g Guard) Check(ctx context.Context, name string, revoked []string, change func(*service.Plane) error) error {
	g.clients = slices.DeleteFunc(slices.Clone(g.clients), func(c callerledger.Connected) bool { return slices.Contains(revoked, c.Service) })
	var lost Loss
	// The change itself may use a full store's reserve.
	err := g.store.Update(store.WithPriority(ctx, store.Critical), store.Soft, func(tx store.Tx) (err error) {
		if lost, err = g.Try(tx, name, func() error { return change(g.plane.Within(tx)) }); err != nil {
			return err
		}
		return errDiscard
	})
	if !errors.Is(err, errDiscard) {
		return err
	}
	return Refuse(lost)
}

// A Loss describes the callers that would lose a service.
type Loss struct {
	Service string
	Callers []string
}

func (l Loss) String() string { return "callers of " + l.Service + ": " + abridge(l.Callers, 8, ", ") }

// Refuse returns the error for a change with these losses, or nil if they have no caller.
func Refuse(losses ...Loss) error {
	var texts []string
	for _, loss := range losses {
		if len(loss.Callers) > 0 {
			texts = append(texts, loss.String())
		}
	}
	if len(texts) == 0 {
		return nil
	}
	return &refusal.Error{Kind: refusal.Precondition, Cause: protocol.CutsOffCallers,
		Text: "nothing was changed; without --force, the change may not cut off these " + abridge(texts, 4, "; and these ")}
}

func abridge(items []string, most int, separator string) string {
	text := strings.Join(items[:min(len(items), most)], separator)
	if len(items) > most {
		text += fmt.Sprintf(", and %d more", len(items)-most)
	}
	return text
}

// Try runs change, which writes to tx, and compares how the callers are served before and after.
func (g Guard) Try(tx store.ReadTx, name string, change func() error) (Loss, error) {
	clients := slices.DeleteFunc(slices.Clone(g.clients), func(c callerledger.Connected) bool {
		return !c.Ingress && !slices.Contains(c.Services, name)
	})
	now, err := g.read(tx, name, len(clients) > 0)
	if err != nil {
		if corruption.Ignore(err) != nil {
			return Loss{}, err
		}
		return Loss{}, change() // it may repair the service
	}
	if err := change(); err != nil {
		return Loss{}, err
	}
	then, err := g.read(tx, name, len(clients) > 0)
	if err != nil {
		return Loss{}, err
	}
	lost := Loss{Service: name, Callers: lostCallers(clients, now, then)}
	if now.forbidsPlaintext || !then.forbidsPlaintext {
		return lost, nil
	}
	var status donav1.ConnectionStatus
	err = connections.AddPlaintextCallers(tx, name, &status)
	for _, caller := range status.PlaintextCallers {
		if tx.Now().Sub(time.UnixMilli(caller.LastSeenUnixMs)) < plaintextConnected {
			lost.Callers = append(lost.Callers, caller.Address+" (plaintext)")
		}
	}
	return lost, err
}

// serviceRules decide whether a service serves a caller.
type serviceRules struct {
	access           sharing.Access
	ingress          []*donav1.Ingress
	snapshot         *service.Snapshot // nil if the service has no callers
	forbidsPlaintext bool
}

func (g Guard) read(tx store.ReadTx, name string, hasCallers bool) (r serviceRules, err error) {
	record, err := connections.Load(tx, name)
	r.forbidsPlaintext = connections.ForbidsPlaintext(record)
	if err != nil || !hasCallers {
		return r, err
	}
	if r.access, err = sharing.Load(tx, name); err != nil {
		return r, err
	}
	if r.ingress, err = g.plane.Ingresses(tx, name); err != nil {
		return r, err
	}
	r.snapshot, err = g.plane.Build(tx, name, nil)
	return r, err
}

// lostCallers describes the clients that would be denied, or served worse.
func lostCallers(clients []callerledger.Connected, now, then serviceRules) (lost []string) {
	c := comparison{programs: map[*service.Snapshot]*decide.Program{}}
	worse := func(client callerledger.Connected, regionsNow, regionsThen []string) bool {
		before, after := now.snapshot.ForCaller(client.Region, client.IP), then.snapshot.ForCaller(client.Region, client.IP)
		return c.serves(after, regionsThen) < c.serves(before, regionsNow)
	}
	for _, client := range clients {
		switch {
		case !now.access.MayWatch(client.Service, client.Region):
		case !client.Ingress:
			if !then.access.MayWatch(client.Service, client.Region) || worse(client, nil, nil) {
				lost = append(lost, describe(client))
			}
		default:
			for _, rule := range now.ingress {
				i := slices.IndexFunc(then.ingress, func(r *donav1.Ingress) bool { return r.Host == rule.Host && r.PathPrefix == rule.PathPrefix })
				if i >= 0 && worse(client, rule.AllowedRegions, then.ingress[i].AllowedRegions) {
					lost = append(lost, describe(client)+" for "+rule.Host+rule.PathPrefix)
				}
			}
		}
	}
	return counted(lost)
}

func describe(client callerledger.Connected) string {
	name := client.Service
	if name == "" {
		name = "a caller without a name"
	}
	if client.Region == "" {
		return name
	}
	return name + " in " + client.Region
}

// counted sorts the callers, and lists each once.
func counted(callers []string) (texts []string) {
	instances := map[string]int{}
	for _, caller := range callers {
		instances[caller]++
	}
	for _, caller := range slices.Sorted(maps.Keys(instances)) {
		if n := instances[caller]; n > 1 {
			caller += fmt.Sprintf(" (%d instances)", n)
		}
		texts = append(texts, caller)
	}
	return texts
}
