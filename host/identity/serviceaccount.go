package identity

import (
	"context"
	"strings"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
)

// A ServiceAccount is the verified holder of a Kubernetes service account token.
type ServiceAccount struct {
	ID     ID     // the identity that it is mapped to
	Name   string // namespace/name
	PodUID string // empty if the token is not bound to a pod
}

// isJWT distinguishes service account tokens from bootstrap tokens, which have no dots.
func isJWT(token string) bool {
	return strings.HasPrefix(token, "ey") && strings.Count(token, ".") == 2
}

// withServiceAccount issues an SVID for a service account token. want is the requested
// SPIFFE ID, or empty for whichever the account is mapped to.
func (i *Issuer) withServiceAccount(ctx context.Context, token, want string, req issuance) (*SVID, error) {
	if i.o.ReviewToken == nil {
		return nil, refusal.New(refusal.Denied, "this host does not accept service account tokens; set kubernetes.accounts_file")
	}
	account, err := i.o.ReviewToken(ctx, token)
	if err != nil {
		return nil, err
	}
	if want != "" && want != account.ID.String() {
		return nil, refusal.New(refusal.Denied, "service account %s can only have the identity %s", account.Name, account.ID.Path())
	}
	req.id, req.account = account.ID, account
	return i.issue(ctx, store.Hard, req)
}
