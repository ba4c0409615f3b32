package identity

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/cluster/rules"
	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// OpenRules reads a host's copy of the rules. It adds the revocations that earlier releases kept
// in a file of their own.
func OpenRules(dataDir string, log hclog.Logger) *rules.Copy {
	kept := rules.OpenCopy(dataDir, log)
	file := filepath.Join(dataDir, "revocations.cache")
	var cached statev1.RevocationList
	data, err := os.ReadFile(file)
	if err == nil {
		err = proto.Unmarshal(data, &cached)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Warn("cannot read the cached revocation list", "file", file, "error", err)
	}
	for _, r := range cached.GetAll() {
		if found, err := revocationRule(r); err == nil {
			kept.Add(revokedPrefix+digest(r.SpiffeId), found)
		}
	}
	return kept
}

func revocationRule(r *statev1.Revocation) ([]*rules.Rule, error) {
	value, err := proto.MarshalOptions{Deterministic: true}.Marshal(r)
	if err != nil || r.SpiffeId == "" {
		return nil, store.ErrDamaged
	}
	rule := &rules.Rule{Value: value, ChangedMs: r.RevokedMs}
	if r.Reinstated {
		rule.ChangedMs++
	}
	return []*rules.Rule{rule}, nil
}

// RevocationRules lets the hosts keep a copy of the revoked and reinstated identities.
func RevocationRules(log *audit.Log) rules.Kind {
	return rules.Kind{
		Key: revokedPrefix + "*", Permanent: true, Revokes: true,
		Subjects: func(tx store.ReadTx) (digests []string, err error) {
			entries, err := tx.Scan(revokedIndex, 0, store.MaxScore, 0)
			for _, e := range entries {
				digests = append(digests, e.Member)
			}
			return digests, err
		},
		Read: func(record store.Record) ([]*rules.Rule, error) { return revocationRule(parseRevocation(record)) },
		Restore: func(tx store.Tx, actor, _ string, lost []*rules.Rule) error {
			r := parseRevocation(store.Record{Value: lost[0].Value})
			entry := audit.Entry{Kind: "svid.reinstate", Actor: actor, Detail: map[string]string{"spiffe_id": r.GetSpiffeId()}}
			if inForce(r) {
				entry.Kind, entry.Detail["reason"] = "svid.revoke", rules.RestoreReason
			}
			return saveRevocation(tx, log, r, entry)
		},
		Describe: func(_ string, rule *rules.Rule) string {
			r := parseRevocation(store.Record{Value: rule.Value})
			if inForce(r) {
				return r.GetSpiffeId() + " is revoked"
			}
			return r.GetSpiffeId() + " is reinstated"
		},
	}
}

// TokenRules lets the hosts remember which bootstrap tokens were revoked or used up, until
// those expire.
func TokenRules(log *audit.Log) rules.Kind {
	return rules.Kind{
		Key: tokenKey("*"), Index: tokenIndex, Revokes: true,
		Lifetime: func(record store.Record) (created, expires time.Time) {
			var token statev1.Token
			if proto.Unmarshal(record.Value, &token) != nil || token.ExpiresMs == 0 {
				return created, expires
			}
			return time.UnixMilli(token.CreatedMs), time.UnixMilli(token.ExpiresMs)
		},
		Restore: func(tx store.Tx, actor, id string, _ []*rules.Rule) error {
			if err := removeToken(tx, id); err != nil {
				return err
			}
			return log.Append(tx, audit.HostChain, audit.Entry{Kind: "token.revoke", Actor: actor, Detail: map[string]string{"token_id": id, "reason": rules.RestoreReason}})
		},
		Describe: func(id string, _ *rules.Rule) string { return "bootstrap token " + id + " is revoked or used up" },
	}
}
