package api_test

import (
	"slices"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/internal/testwait"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func (u *user) createAPIToken(role string, ttlSeconds uint32, services ...string) *donav1.CreateApiTokenReply {
	u.t.Helper()
	request := &donav1.CreateApiTokenRequest{Name: "job", Role: role, Services: services, TtlSeconds: ttlSeconds}
	reply, err := donav1.NewAccessClient(u.overGRPC).CreateApiToken(ctx(u.t), request)
	fatal(u.t, err)
	return reply
}

func (u *user) createBootstrapToken() *donav1.CreateTokenReply {
	u.t.Helper()
	reply, err := donav1.NewHostAdminClient(u.overHTTP).CreateToken(ctx(u.t), &donav1.CreateTokenRequest{Service: "web", Uses: 10})
	fatal(u.t, err)
	return reply
}

func (u *user) setFlag() codes.Code {
	_, err := u.json(controlPlane+"SetFlag", `{"rule":{"service":"web","flag":"f"}}`)
	return status.Code(err)
}

// expectEnrolls checks whether a bootstrap token works and is listed.
func (s *site) expectEnrolls(token *donav1.CreateTokenReply, want bool) {
	s.t.Helper()
	_, err := s.issuer.WithToken(ctx(s.t), token.Token, identity.Request{CSR: newCSR(s.t)})
	if (err == nil) != want {
		s.t.Errorf("enrolling with the bootstrap token: %v, want success: %t", err, want)
	}
	list, err := s.admin.ListTokens(ctx(s.t), &donav1.ListTokensRequest{})
	fatal(s.t, err)
	listed := slices.ContainsFunc(list.Tokens, func(t *donav1.BootstrapTokenInfo) bool { return t.TokenId == token.TokenId })
	if listed != want {
		s.t.Errorf("the bootstrap token is listed: %t, want %t", listed, want)
	}
}

func TestRevokingAnAdminEndsHerAdminTokens(t *testing.T) {
	for name, revoke := range map[string]func(*site) error{
		"now": func(s *site) error {
			_, err := s.admin.RevokeIdentity(ctx(s.t), &donav1.RevokeIdentityRequest{SpiffeId: "admin/alice"})
			return err
		},
		"by an earlier release": func(s *site) error { // which left the tokens in the store
			_, err := s.issuer.Revoke(ctx(s.t), "ann", "admin/alice", "")
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSite(t)
			alice := s.login("/admin/alice")
			hers, deployer, anothers := alice.createAPIToken("admin", 0), alice.createAPIToken("deployer", 0, "web"), s.newToken("admin")
			job := s.login(hers.Token)
			if got := job.setFlag(); got != codes.OK {
				t.Fatalf("before the revocation: %s", got)
			}
			bootstrap := job.createBootstrapToken()
			s.expectEnrolls(bootstrap, true)
			expectEnd := job.watchAll()

			fatal(t, revoke(s))
			expectEnd("revoked")
			testwait.Until(t, "the end of her token", func() bool { return job.setFlag() == codes.Unauthenticated })
			s.expectEnrolls(bootstrap, false)
			for _, token := range []*donav1.CreateApiTokenReply{deployer, anothers} {
				if got := s.login(token.Token).setFlag(); got != codes.OK {
					t.Errorf("the %s token of %s: %s", token.Info.Role, token.Info.CreatedBy, got)
				}
			}
			list, err := s.access.ListApiTokens(ctx(t), &donav1.ListApiTokensRequest{})
			fatal(t, err)
			if len(list.Tokens) != 2 {
				t.Errorf("listed: %v", list.Tokens)
			}
			_, err = donav1.NewAccessClient(alice.overGRPC).CreateApiToken(ctx(t), &donav1.CreateApiTokenRequest{Name: "late", Role: "viewer"})
			if status.Code(err) != codes.PermissionDenied {
				t.Errorf("a call of hers that was admitted before the revocation: %v", err)
			}

			_, err = s.admin.ReinstateIdentity(ctx(t), &donav1.ReinstateIdentityRequest{SpiffeId: "admin/alice"})
			fatal(t, err)
			if got := s.login(alice.createAPIToken("admin", 0).Token).setFlag(); got != codes.OK {
				t.Errorf("her new token after the reinstatement: %s", got)
			}
			if got := job.setFlag(); got != codes.Unauthenticated {
				t.Errorf("her old token after the reinstatement: %s", got)
			}
			s.expectEnrolls(bootstrap, false)
		})
	}
}

func TestBootstrapTokensEndWithTheirAPIToken(t *testing.T) {
	s := newSite(t)
	token := s.login("/admin/alice").createAPIToken("admin", 1800)
	bootstrap := s.login(token.Token).createBootstrapToken()
	const clockSkew = 60 // between the store's clock and the host's, on a busy machine
	if bootstrap.ExpiresUnix > token.Info.ExpiresUnix+clockSkew {
		t.Errorf("the bootstrap token expires at %d, and its API token at %d", bootstrap.ExpiresUnix, token.Info.ExpiresUnix)
	}
	s.expectEnrolls(bootstrap, true)
	_, err := s.access.RevokeApiToken(ctx(t), &donav1.RevokeApiTokenRequest{Id: token.Info.Id})
	fatal(t, err)
	s.expectEnrolls(bootstrap, false)
}
