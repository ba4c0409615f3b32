package ingress

import (
	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/hop"
	"github.com/dodona-project/dodona/internal/ingress/sticky"
)

// site is a service with what the ingresses of one client have learned about its pages and visitors.
type site struct {
	*hop.Service

	signer    *sticky.Signer // of sticky cookies
	pages     recentPages
	rehearsal rehearsalState
	history   pageHistory
}

// siteFor returns the same value for each call with s.
func siteFor(s *client.Service) *site {
	service := hop.ServiceOf(s)
	return client.Extend(s, func() *site { return &site{Service: service, signer: sticky.NewSigner(s.Name())} })
}

// SettingsChanged implements [client.Extension].
func (s *site) SettingsChanged() { s.signer.SetKey(s.CookieKey()) }
