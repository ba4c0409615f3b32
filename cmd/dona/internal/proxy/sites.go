package proxy

import (
	"context"
	"io/fs"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/cmd/dona/internal/site/sitefile"
	"github.com/dodona-project/dodona/internal/ingress"
	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/process/polling"
)

// sitesPoll is how often the file of Config.Sites is checked for a change.
const sitesPoll = 250 * time.Millisecond

// sites routes the names in the file of Config.Sites. A reload interrupts no connection.
type sites struct {
	byName atomic.Pointer[map[string]*site] // nil without a file; a removed name has a nil site

	// Only one goroutine at a time reloads.
	byService map[string]*site
	file      fs.FileInfo
}

type site struct {
	service string
	ingress *ingress.Ingress
}

// ingressFor returns nil for the name of a removed site.
func (s *Server) ingressFor(host string) *ingress.Ingress {
	byName := s.sites.byName.Load()
	if byName == nil || len(*byName) == 0 {
		return s.ingress
	}
	name, _, _ := strings.Cut(host, ":") // no site has an IPv6 address as its name
	site, listed := (*byName)[strings.ToLower(strings.TrimSuffix(name, "."))]
	switch {
	case !listed:
		return s.ingress
	case site == nil:
		return nil
	}
	return site.ingress
}

func (w *response) rejectRemovedSite() {
	w.reject(http.StatusNotFound, "no_route", "unknown host name\n")
}

// siteServices lists the services that the file names, possibly with repetitions.
func (s *Server) siteServices() (services []string) {
	byName := s.sites.byName.Load()
	if byName == nil {
		return nil
	}
	for _, site := range *byName {
		if site != nil {
			services = append(services, site.service)
		}
	}
	return services
}

// loadSites does nothing unless the file has been written since the last call.
func (s *Server) loadSites() error {
	info, err := os.Stat(s.config.Sites)
	if err != nil {
		return err
	}
	old := s.sites.file
	if old != nil && os.SameFile(old, info) && old.ModTime().Equal(info.ModTime()) {
		return nil
	}
	listed, err := sitefile.Read(s.config.Sites)
	if err != nil {
		return err
	}
	byName := map[string]*site{}
	var served, removed []string
	for name, service := range listed {
		if service == sitefile.Removed {
			byName[name] = nil
			removed = append(removed, name)
			continue
		}
		served = append(served, name)
		if service == "" {
			continue
		}
		byName[name], err = s.siteOf(service)
		if err != nil {
			return err
		}
	}
	s.sites.file = info
	s.sites.byName.Store(&byName) // first, or a new name could reach another site
	if s.config.ACME != nil {
		s.config.ACME.Update(served, removed)
	}
	s.config.Log.Info("sites loaded", "file", s.config.Sites, "names", len(served))
	return nil
}

func (s *Server) siteOf(service string) (*site, error) {
	if known := s.sites.byService[service]; known != nil {
		return known, nil
	}
	config := s.config.Ingress
	config.Service = service
	created, err := s.newIngress(config)
	if err != nil {
		return nil, err
	}
	s.sites.byService[service] = &site{service, created}
	return s.sites.byService[service], nil
}

func (s *Server) watchSites(ctx context.Context) {
	var previous error
	for backoff.Sleep(ctx, polling.Until(sitesPoll)) == nil {
		err := s.loadSites()
		isNew := err != nil && (previous == nil || previous.Error() != err.Error())
		if isNew {
			s.config.Log.Warn("invalid --sites file; keeping the previous sites", "error", err)
		}
		previous = err
	}
}
