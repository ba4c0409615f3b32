package access

import (
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/cluster/rules"
	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// TokenRules lets the hosts remember which API tokens were revoked, until those expire.
func TokenRules(log *audit.Log) rules.Kind {
	return rules.Kind{
		Key: tokenKey("*"), Index: tokenIndex, Revokes: true,
		Lifetime: func(record store.Record) (created, expires time.Time) {
			var state statev1.ApiTokenState
			if proto.Unmarshal(record.Value, &state) != nil || state.Token == nil {
				return created, expires
			}
			return time.Unix(state.Token.CreatedUnix, 0), time.Unix(state.Token.ExpiresUnix, 0)
		},
		Restore: func(tx store.Tx, actor, id string, _ []*rules.Rule) error {
			if err := remove(tx, id); err != nil {
				return err
			}
			return log.Append(tx, audit.HostChain, audit.Entry{Kind: "apitoken.revoke", Actor: actor, Detail: map[string]string{"token_id": id, "reason": rules.RestoreReason}})
		},
		Describe: func(id string, _ *rules.Rule) string { return "API token " + id + " is revoked" },
	}
}
