package service

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"slices"
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/service/sharing"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/routing/ingressrule"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

// IngressPrefix is the store prefix of all ingress rules.
const IngressPrefix = "ingress/"

func ingressIndex(service string) string { return "svc/" + service + "/ingress" }
func ingressKey(id string) string        { return IngressPrefix + id }

// ingressID names the one rule that a host and path prefix can have.
func ingressID(host, prefix string) string {
	sum := sha256.Sum256([]byte(host + "\x00" + prefix))
	return hex.EncodeToString(sum[:])
}

func checkIngress(req *donav1.SetIngressRequest) error {
	if err := refusal.Check("service", limits.Service(req.GetService())); err != nil {
		return err
	}
	if err := refusal.Check("host", grammar(req.GetHost(), ingressrule.CheckHost(req.GetHost()))); err != nil {
		return err
	}
	if req.GetPathPrefix() != "" { // empty is /
		if len(req.GetPathPrefix()) > limits.PathPrefixLen {
			return refusal.Field("path_prefix", "has %d bytes; the limit is %d", len(req.GetPathPrefix()), limits.PathPrefixLen)
		}
		if err := refusal.Check("path_prefix", grammar(req.GetPathPrefix(), ingressrule.CheckPrefix(req.GetPathPrefix()))); err != nil {
			return err
		}
	}
	if req.GetDelete() {
		return nil
	}
	return checkRuleRegions(req)
}

// A regionsRequest sets, clears or keeps the regions of an ingress or sharing rule.
type regionsRequest interface {
	GetAllowedRegions() []string
	GetClearRegions() bool
}

func checkRuleRegions(req regionsRequest) error {
	if req.GetClearRegions() && len(req.GetAllowedRegions()) > 0 {
		return refusal.Field("clear_regions", "cannot be combined with allowed_regions")
	}
	return CheckRegions("allowed_regions", req.GetAllowedRegions())
}

func keepsRegions(req regionsRequest) bool {
	return len(req.GetAllowedRegions()) == 0 && !req.GetClearRegions()
}

// grammar says what text is before what is allowed.
func grammar(text string, err error) error {
	if err == nil {
		return nil
	}
	if text == "" {
		return errors.New("is empty: " + err.Error())
	}
	return errors.New("is " + limits.Quote(text) + ": " + err.Error())
}

// SetIngress sets or deletes the rule of a host and path prefix. The same rule
// again changes nothing and writes no entry. Refusals: Invalid; NotFound when
// there is no such service, or no such rule to delete; AlreadyExists when the
// host and prefix lead to another service; Exhausted at the limit.
func (p *Plane) SetIngress(ctx context.Context, actor string, req *donav1.SetIngressRequest) error {
	if err := checkIngress(req); err != nil {
		return err
	}
	prefix := cmp.Or(req.GetPathPrefix(), "/")
	id := ingressID(req.Host, prefix)
	ctx = store.WithPriority(ctx, store.Critical) // see ChangesRule
	return p.store.Update(ctx, store.Hard, func(tx store.Tx) error {
		rule := &donav1.Ingress{Service: req.Service, Host: req.Host, PathPrefix: prefix, AllowedRegions: req.AllowedRegions}
		exists, err := p.Exists(tx, rule.Service)
		if err != nil {
			return err
		}
		if !exists {
			return refusal.New(refusal.NotFound, "no service %s exists; create it with an endpoint, flag, policy or artifact", rule.Service)
		}
		have, corrupt, err := loadIngress(tx, id, rule)
		if err != nil {
			return err
		}
		if req.GetDelete() {
			if have.GetService() != rule.Service {
				return refusal.New(refusal.NotFound, "service %s has no rule for host %s and path %s", rule.Service, limits.Quote(rule.Host), limits.Quote(rule.PathPrefix))
			}
			return p.deleteIngress(tx, actor, id, have)
		}
		if have != nil && have.Service != rule.Service {
			return &refusal.Error{Kind: refusal.AlreadyExists, Field: "host",
				Text: "and path_prefix are routed to another service already; find that rule with dona ingress list and delete it first"}
		}
		if keepsRegions(req) {
			if corrupt {
				return refusal.New(refusal.Precondition, "the stored rule is corrupt, so its regions are unknown; repeat the command with --region or --clear-regions")
			}
			rule.AllowedRegions = have.GetAllowedRegions()
		}
		if !corrupt && proto.Equal(have, rule) {
			return nil
		}
		if have == nil {
			if err := p.addIngress(tx, rule.Service, id); err != nil {
				return err
			}
		}
		if err := store.Save(tx, ingressKey(id), &statev1.IngressState{Ingress: rule}); err != nil {
			return err
		}
		return p.audit.Append(tx, rule.Service, audit.Entry{Kind: "ingress.set", Actor: actor, Detail: ingressDetail(rule)})
	})
}

// loadIngress returns nil if there is no rule. For a corrupt one that belongs to the service of
// wanted, it returns wanted, so that an admin can replace or delete it.
func loadIngress(tx store.ReadTx, id string, wanted *donav1.Ingress) (rule *donav1.Ingress, corrupt bool, err error) {
	var record statev1.IngressState
	_, err = stored.Load(tx, ingressKey(id), &record)
	if !errors.Is(err, store.ErrDamaged) {
		return record.Ingress, false, err
	}
	own, scanErr := tx.Scan(ingressIndex(wanted.Service), 0, 0, 0)
	if slices.ContainsFunc(own, func(e store.Entry) bool { return e.Member == id }) {
		return wanted, true, nil
	}
	return nil, false, cmp.Or(scanErr, err)
}

func (p *Plane) addIngress(tx store.Tx, service, id string) error {
	have, err := tx.Scan(ingressIndex(service), 0, 0, 0)
	if err != nil {
		return err
	}
	if len(have) >= limits.IngressesPerService {
		return refusal.New(refusal.Exhausted, "service %s has %d ingress rules; the limit is %d", service, len(have), limits.IngressesPerService)
	}
	if err := p.Ensure(tx, service); err != nil {
		return err
	}
	return tx.IndexPut(ingressIndex(service), id, 0)
}

func (p *Plane) deleteIngress(tx store.Tx, actor, id string, rule *donav1.Ingress) error {
	if err := tx.Delete(ingressKey(id)); err != nil {
		return err
	}
	if err := tx.IndexDelete(ingressIndex(rule.GetService()), id); err != nil {
		return err
	}
	return p.audit.Append(tx, rule.GetService(), audit.Entry{Kind: "ingress.delete", Actor: actor, Detail: ingressDetail(rule)})
}

func ingressDetail(rule *donav1.Ingress) map[string]string {
	return map[string]string{
		"host": rule.GetHost(), "path_prefix": rule.GetPathPrefix(), "allowed_regions": audit.Value(rule.GetAllowedRegions()),
	}
}

// Ingresses lists the rules that lead to a service, by host and prefix, without
// those whose record is damaged.
func (p *Plane) Ingresses(tx store.ReadTx, service string) ([]*donav1.Ingress, error) {
	rules, _, err := listIngresses(tx, service)
	return rules, err
}

// listIngresses also returns the keys of the corrupt records.
func listIngresses(tx store.ReadTx, service string) (rules []*donav1.Ingress, corrupt []string, err error) {
	entries, err := tx.Scan(ingressIndex(service), 0, 0, 0)
	if err != nil {
		return nil, nil, err
	}
	if err := store.Fetch(tx, entries, ingressKey); err != nil {
		return nil, nil, err
	}
	for _, e := range entries {
		var rule statev1.IngressState
		version, err := stored.Load(tx, ingressKey(e.Member), &rule)
		if errors.Is(err, store.ErrDamaged) {
			corrupt = append(corrupt, ingressKey(e.Member))
			continue // Verify names it
		}
		if err != nil {
			return nil, nil, err
		}
		if version != 0 && rule.GetIngress().GetService() == service {
			rules = append(rules, rule.GetIngress())
		}
	}
	slices.SortFunc(rules, func(a, b *donav1.Ingress) int {
		return cmp.Or(cmp.Compare(a.GetHost(), b.GetHost()), cmp.Compare(a.GetPathPrefix(), b.GetPathPrefix()))
	})
	return rules, corrupt, nil
}

// IngressGroup holds the ingress rules of one service and its sharing policy.
type IngressGroup struct {
	Access  sharing.Access
	Rules   []*donav1.Ingress
	Corrupt []string // the keys of the rules that cannot be read
}

// AllIngresses returns the rules of every service, in a constant number of store
// round trips. A service whose sharing policy is corrupt is shared with nobody.
func (p *Plane) AllIngresses(tx store.ReadTx) ([]IngressGroup, error) {
	all, err := tx.Scan(servicesIndex, 0, 0, 0)
	if err != nil {
		return nil, err
	}
	var services []string
	var ids []store.Entry
	for _, service := range all {
		// Continue after an error, so that a remote store batches all the scans.
		entries, scanErr := tx.Scan(ingressIndex(service.Member), 0, 0, 0)
		err = cmp.Or(err, scanErr)
		if len(entries) > 0 {
			services, ids = append(services, service.Member), append(ids, entries...)
		}
	}
	if err != nil {
		return nil, err
	}
	_, sharingErr := tx.GetMany(sharing.Keys(services...)...)
	if err := cmp.Or(store.Fetch(tx, ids, ingressKey), sharingErr); err != nil {
		return nil, err
	}
	var groups []IngressGroup
	for _, service := range services {
		access, err := sharing.Load(tx, service)
		if errors.Is(err, store.ErrDamaged) {
			access = sharing.Access{Service: service, Rule: sharing.Closed(service).Shared}
		} else if err != nil {
			return nil, err
		}
		rules, corrupt, err := listIngresses(tx, service)
		if err != nil {
			return nil, err
		}
		groups = append(groups, IngressGroup{Access: access, Rules: rules, Corrupt: corrupt})
	}
	return groups, nil
}

// checkNoBroaderRule fails if deleting a service's ingress rules would give their requests to another service.
func checkNoBroaderRule(groups []IngressGroup, service string) error {
	var own []*donav1.Ingress
	var others []ingressrule.Rule
	for _, group := range groups {
		for _, rule := range group.Rules {
			if rule.Service == service {
				own = append(own, rule)
			} else {
				others = append(others, ingressrule.Rule{Service: rule.Service, Host: rule.Host, PathPrefix: rule.PathPrefix})
			}
		}
	}
	table, _ := ingressrule.New(others) // proxies ignore an invalid rule too
	for _, rule := range own {
		// A wildcard's rule can also have a longer prefix than the deleted one.
		paths := []string{rule.PathPrefix}
		for _, other := range others {
			if other.Host != rule.Host && strings.HasPrefix(other.PathPrefix, strings.TrimSuffix(rule.PathPrefix, "/")+"/") {
				paths = append(paths, other.PathPrefix)
			}
		}
		for _, path := range paths {
			if broader, found := table.Resolve(rule.Host, path); found && (path == rule.PathPrefix || broader.Host != rule.Host) {
				return refusal.New(refusal.Precondition, "requests for %s would go to service %s; to allow that, first run dona ingress delete %s %[1]s",
					rule.Host+rule.PathPrefix, broader.Service, service)
			}
		}
	}
	return nil
}

// HiddenWithinUsable returns the sharing rules that hide an ingress rule from a proxy, although the
// proxy may use a broader one.
func HiddenWithinUsable(groups []IngressGroup, caller, region string) (denied []sharing.Access) {
	var usable []ingressrule.Rule
	var hidden []IngressGroup
	for _, group := range groups {
		if !group.Access.MayWatch(caller, region) {
			hidden = append(hidden, group)
			continue
		}
		for _, rule := range group.Rules {
			usable = append(usable, ingressrule.Rule{Service: rule.Service, Host: rule.Host, PathPrefix: rule.PathPrefix})
		}
	}
	table, _ := ingressrule.New(usable) // proxies ignore an invalid rule too
	isWithin := func(rule *donav1.Ingress) bool {
		_, found := table.Resolve(rule.Host, rule.PathPrefix)
		return found
	}
	for _, group := range hidden {
		if slices.ContainsFunc(group.Rules, isWithin) {
			denied = append(denied, group.Access)
		}
	}
	return denied
}
