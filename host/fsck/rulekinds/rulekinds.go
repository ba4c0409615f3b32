// Package rulekinds lists the records whose rules the hosts keep a copy of. Package host gives the
// list to its keeper, and package fsck compares a restored backup with it.
package rulekinds

import (
	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/cluster/rules"
	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/identity/access"
	"github.com/dodona-project/dodona/host/residency/boundaries"
	"github.com/dodona-project/dodona/host/service"
)

// All returns every kind.
func All(plane *service.Plane, log *audit.Log) rules.Kinds {
	return rules.Kinds{
		boundaries.RegionRules(log),
		plane.ResidencyRules(),
		service.OpenPathRules(plane),
		plane.SharingRules(),
		plane.Connections.Rules(),
		plane.IngressRules(),
		plane.Flags.ServerOnlyRules(),
		plane.Flags.DisabledRules(),
		service.QuarantineRules(plane),
		identity.RevocationRules(log),
		identity.TokenRules(log),
		access.TokenRules(log),
	}
}
