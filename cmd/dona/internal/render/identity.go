package render

import (
	"cmp"
	"fmt"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Identities is the table of issued and revoked identities.
func (s Style) Identities(reply *donav1.ListIdentitiesReply) []string {
	if len(reply.GetIdentities()) == 0 {
		return []string{"no identities"}
	}
	var t table
	t.add("SPIFFE ID", "EXPIRES", "ENROLLED BY", "STATE")
	for _, id := range reply.GetIdentities() {
		state := "allowed"
		if id.GetRevokedUnix() != 0 {
			state = "revoked " + credentialTime(id.GetRevokedUnix()) + " by " + Clean(id.GetRevokedBy())
		}
		if id.GetReason() != "" {
			state += ": " + Clean(id.GetReason())
		}
		t.add(Clean(id.GetSpiffeId()), credentialTime(id.GetExpiresUnix()), cmp.Or(Clean(id.GetEnrolledBy()), "-"), state)
	}
	if reply.GetTruncated() {
		return append(t.lines(s), "the list is truncated; all revoked identities are included")
	}
	return t.lines(s)
}

// BootstrapTokens is the table of tokens that can still be redeemed.
func (s Style) BootstrapTokens(tokens []*donav1.BootstrapTokenInfo) []string {
	if len(tokens) == 0 {
		return []string{"no bootstrap tokens"}
	}
	var t table
	t.add("ID", "SPIFFE ID", "USES LEFT", "EXPIRES", "CREATED BY")
	for _, token := range tokens {
		t.add(Clean(token.GetTokenId()), Clean(token.GetSpiffeId()), fmt.Sprint(token.GetUsesLeft()),
			credentialTime(token.GetExpiresUnix()), cmp.Or(Clean(token.GetCreatedBy()), "-"))
	}
	return t.lines(s)
}

func credentialTime(unix int64) string {
	if unix == 0 {
		return "-"
	}
	return time.Unix(unix, 0).UTC().Format(time.RFC3339)
}
