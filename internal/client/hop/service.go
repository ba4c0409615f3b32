package hop

import (
	"net/http"
	"sync/atomic"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/hop/inspect"
	"github.com/dodona-project/dodona/internal/client/hop/reqkind"
	"github.com/dodona-project/dodona/internal/client/hop/routetest"
	"github.com/dodona-project/dodona/internal/client/hop/visits"
	"github.com/dodona-project/dodona/internal/evidence/classify"
)

// Service is a service with what a client has learned from its HTTP responses.
type Service struct {
	*client.Service

	Failures     routetest.Failures
	SharedRoutes visits.Table // the clients of each route; only an [Observer] adds to it

	shapes    inspect.Table
	audiences visits.Audiences // also kept without rehearsals, while calls are sampled
	history   client.Sampler   // of the responses to remember
	sawPage   atomic.Bool      // the service has returned an HTML page while samples were taken
}

// ServiceOf returns the same value for each call with s.
func ServiceOf(s *client.Service) *Service {
	return client.Extend(s, func() *Service { return &Service{Service: s} })
}

// SettingsChanged implements [client.Extension].
func (s *Service) SettingsChanged() {
	if settings := s.Settings(); settings != nil {
		s.followWatch(settings.Watch)
		s.followInspect(settings)
	}
}

// IsPageFile reports whether a request is for a static file that a page refers to, and that may
// therefore exist in only one variant. APIs serve JSON and images too, so those require a sign
// of a page.
func (s *Service) IsPageFile(req *http.Request, kind reqkind.Kind) bool {
	switch ext := classify.StaticExtension(req.URL.Path); {
	case ext == "", !reqkind.IsRead(req):
		return false
	case ext == ".json":
		return kind.FromPage
	}
	return kind.Code || kind.FromPage || s.sawPage.Load()
}
