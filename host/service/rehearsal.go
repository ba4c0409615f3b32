package service

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/release/pages"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// rehearsalSettings returns what proxies must know about rehearsals, or nil if the service has none.
func rehearsalSettings(tx store.ReadTx, service string, weights []*donav1.VariantWeight) (*donav1.RehearsalSettings, error) {
	var template donav1.StartRolloutRequest
	if _, err := stored.LoadDerived(tx, templateKey(service), &template); err != nil {
		return nil, err
	}
	if len(weights) == 0 || weights[0].SampleKey == "" { // no rollout is comparing
		return settingsOfTemplate(&template), nil
	}
	var r statev1.Rollout
	if err := records.LoadOptional(tx, records.Key(service), &r); err != nil || !r.Spec.GetRehearse() {
		return settingsOfTemplate(&template), err
	}
	accepted, err := records.AcceptedIn(tx, &r)
	return &donav1.RehearsalSettings{
		Exclude:       slices.Compact(slices.Sorted(slices.Values(slices.Concat(template.RehearseExclude, r.Spec.RehearseExclude)))),
		CanaryVariant: r.Spec.CanaryVariant, StableVariant: r.Spec.StableVariant, Accepted: accepted,
	}, err
}

func settingsOfTemplate(template *donav1.StartRolloutRequest) *donav1.RehearsalSettings {
	if !template.GetRehearse() {
		return nil
	}
	return &donav1.RehearsalSettings{Exclude: template.RehearseExclude}
}

// noteRehearsalChange publishes a new snapshot if the next template, which may be nil, changes
// the settings of proxies. A service that stops rehearsing forgets its pages.
func (p *Plane) noteRehearsalChange(tx store.Tx, service string, next *donav1.StartRolloutRequest) error {
	var old donav1.StartRolloutRequest
	if _, err := stored.LoadDerived(tx, templateKey(service), &old); err != nil {
		return err
	}
	if old.GetRehearse() == next.GetRehearse() && slices.Equal(old.RehearseExclude, next.GetRehearseExclude()) {
		return nil
	}
	if !next.GetRehearse() {
		if err := tx.Delete(pages.Key(service)); err != nil {
			return err
		}
	}
	return p.Republish(tx, service)
}

// Republish makes a new version of a service's snapshot inside tx, after a record that the
// snapshot draws on has changed.
func (p *Plane) Republish(tx store.Tx, service string) error {
	return p.touch(tx, service, change{configured: true})
}

// defaultToRehearsal turns on rehearsals at an endpoint's request, unless the service has no
// template, or its template has the setting.
func (p *Plane) defaultToRehearsal(tx store.Tx, lease *statev1.Lease, beat *donav1.EndpointHeartbeat) error {
	var template donav1.StartRolloutRequest
	if _, err := stored.LoadDerived(tx, templateKey(lease.Scope), &template); err != nil || proto.Size(&template) == 0 {
		return err
	}
	if template.Rehearse == nil {
		template.Rehearse = new(true)
		entry := audit.Entry{Kind: "service.apply", Actor: cmp.Or(lease.Identity, p.host), Detail: map[string]string{
			"changed": audit.Value([]string{"rollout"}), "reason": "endpoint " + lease.Id + " turned on rehearsals",
		}}
		if err := p.PutRolloutTemplate(tx, lease.Scope, &template); err != nil {
			return err
		}
		if err := p.audit.Append(tx, lease.Scope, entry); err != nil {
			return err
		}
	}
	if !template.GetRehearse() {
		return nil
	}
	if !beat.Reconnected { // or an older version would restore its setting after a restart of the host
		if err := pages.SetExplore(tx, lease.Scope, beat.Explore, beat.ExplorePages); err != nil {
			return err
		}
		if err := p.registerBake(tx, lease.Scope, &template, beat); err != nil {
			return err
		}
	}
	return pages.SetSite(tx, lease.Scope, beat.RehearseUrl)
}
