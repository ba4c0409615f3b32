package setup

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/cmd/dona/internal/site/sitefile"
	"github.com/dodona-project/dodona/internal/spec/explore"
)

// sites are the settings of a machine. Those of the host and the proxy are kept with the first
// site, also after it is removed.
type sites struct {
	First  Settings   `json:"settings"`
	Others []Settings `json:"sites,omitempty"`
}

func (s sites) all() []Settings { return append([]Settings{s.First}, s.Others...) }

// serving leaves out the removed sites.
func (s sites) serving() []Settings {
	return slices.DeleteFunc(s.all(), func(site Settings) bool { return site.Removed || site.Service == "" })
}

// find returns empty settings for an unknown service.
func (s sites) find(service string) Settings {
	for _, site := range s.all() {
		if site.Service == service {
			return site
		}
	}
	return Settings{}
}

func (s sites) serves(service string) bool {
	site := s.find(service)
	return site.Service != "" && !site.Removed
}

// with adds or replaces a site in a copy.
func (s sites) with(site Settings) sites {
	s.Others = slices.Clone(s.Others)
	at := slices.IndexFunc(s.Others, func(other Settings) bool { return other.Service == site.Service })
	switch {
	case s.First.Service == "" || s.First.Service == site.Service:
		s.First = site
	case at >= 0:
		s.Others[at] = site
	default:
		s.Others = append(s.Others, site)
	}
	return s
}

// withFirst makes room for another first site, whose own settings are empty if it is new. With
// anyName, it gets the names of the removed sites too.
func (s sites) withFirst(service string, anyName bool) sites {
	old, first := s.First, s.find(service)
	if old.Service == "" || old.Service == service {
		return s
	}
	first.ACMEURL, first.ACMEEmail, first.AccessLog = old.ACMEURL, old.ACMEEmail, old.AccessLog
	first.TrustedProxies, first.Advertise, first.Compress = old.TrustedProxies, old.Advertise, old.Compress
	others := slices.DeleteFunc(slices.Clone(s.Others), func(site Settings) bool { return site.Service == service })
	others = append(others, Settings{
		Service: old.Service, Command: old.Command, Health: old.Health, HealthHost: old.HealthHost,
		Domains: old.Domains, Remote: old.Remote, Rehearse: old.Rehearse, Explore: old.Explore, Removed: old.Removed,
		ShortLastDrain: old.ShortLastDrain, Bake: old.Bake, WholeSite: old.WholeSite, Inspect: old.Inspect, Containers: old.Containers,
		Application: old.Application,
	})
	for i := range others {
		if anyName {
			others[i].Domains = nil
		}
	}
	return sites{First: first, Others: others}
}

// names returns the proxy's routes. The names of the first site have no service, so that the
// proxy's own flags decide, as they do for an unknown name.
func (s sites) names() sitefile.Sites {
	names := sitefile.Sites{}
	for _, site := range s.all() {
		for _, domain := range site.Domains {
			names[domain] = sitefile.Removed
		}
	}
	for _, site := range s.serving() {
		for _, domain := range site.Domains {
			names[domain] = site.Service
			if site.Service == s.First.Service {
				names[domain] = ""
			}
		}
	}
	return names
}

// resolve returns the machine's settings after the request.
func (r Request) resolve(saved sites) (sites, error) {
	ownsHost := saved.First.Service != "" && !saved.First.Joined()
	switch {
	case r.Remove:
		return r.resolveRemoval(saved)
	case r.Join != nil && ownsHost:
		return saved, errors.New("this machine runs its own host; use --join on the new machine")
	}
	next := saved
	needsFirstPlace := saved.find(r.Service).Service == "" || r.Listen != ""
	if len(saved.serving()) == 0 && needsFirstPlace {
		next = saved.withFirst(r.Service, r.Listen != "")
	}
	isFirst := next.First.Service == "" || next.First.Service == r.Service
	previous := next.find(r.Service)
	if isFirst {
		previous = next.First
	}
	site := r.resolveSite(previous, isFirst)
	next = next.with(site)
	if r.Join == nil && !site.Joined() && next.First.Joined() {
		return saved, fmt.Errorf("the host and the proxy run on %s; set up %s there, and repeat that with --invite", next.First.Remote, r.Service)
	}
	if err := r.checkRole(site, next.First); err != nil {
		return saved, err
	}
	if !site.Joined() {
		next.First = r.resolveShared(next.First)
	}
	return next, cmp.Or(next.First.validate(), r.checkOthers(saved, next))
}

func (r Request) resolveRemoval(saved sites) (sites, error) {
	site := saved.find(r.Service)
	if site.Service == "" {
		return saved, fmt.Errorf("dona setup has not set up %s on this machine", r.Service)
	}
	site.Removed = true
	return saved.with(site), nil
}

// resolveSite completes the settings of the request's own site.
func (r Request) resolveSite(s Settings, isFirst bool) Settings {
	isNew := s.Service == ""
	if r.Join != nil {
		s.Remote = r.Join.Remote
		if isNew {
			s.Command, s.Health, s.HealthHost = r.Join.Command, r.Join.Health, r.Join.HealthHost
			s.ShortLastDrain = r.Join.ShortLastDrain
			s.Inspect = r.Join.Inspect
			s.Containers = r.Join.Containers
			s.Persist = r.Join.Persist
		}
	}
	s.Service, s.Removed, s.Health = r.Service, false, updated(s.Health, r.Health)
	if isNew && !s.Joined() {
		s.Explore = explore.Sitemap
		s.ShortLastDrain = true
		s.Bake = true
		s.WholeSite = true
		s.Inspect = true
	}
	if s.Explore == explore.Links { // earlier releases generated it; a user's own is in RUN_ARGS or a service file
		s.Explore = explore.Sitemap
	}
	s.Explore = cmp.Or(r.Explore, s.Explore)
	s.Rehearse = s.Rehearse || s.Explore != ""
	s.Containers = r.resolveContainers(s.Containers)
	s.Application = r.resolveApplication(s.Application)
	if len(r.Command) > 0 && s.Engine == "" {
		s.Command = r.Command
	}
	if len(s.Command) == 0 {
		s.Command = []string{"./start"}
	}
	if len(r.Domains) > 0 || isFirst && r.Listen != "" {
		s.Domains, s.Listen = r.Domains, r.Listen
	}
	if len(s.Domains) > 0 && !slices.Contains(s.Domains, s.HealthHost) {
		s.HealthHost = s.Domains[0]
	}
	return s
}

// checkRole rejects the flags that do not apply to a site on this machine.
func (r Request) checkRole(site, first Settings) error {
	isFirst := site.Service == first.Service
	switch {
	case site.Joined() && r.configuresFirstMachine():
		return fmt.Errorf("the host and the proxy run on %s; run this command there", site.Remote)
	case site.Joined():
		return nil
	case !isFirst && (len(site.Domains) == 0 || r.Listen != ""):
		return fmt.Errorf("this machine is set up for the service %s; to add %s behind the same proxy, specify --domain and no --listen", first.Service, site.Service)
	case len(site.Domains) == 0 && site.Listen == "":
		return ErrIncomplete
	case r.Invite && cmp.Or(r.Advertise, first.Advertise) == "":
		return errors.New("--invite requires --advertise with the address at which the new machine reaches this one")
	}
	return nil
}

// resolveShared applies the flags of the host and the proxy, which concern every site.
func (r Request) resolveShared(first Settings) Settings {
	if first.Listen != "" {
		first.ACMEURL, first.ACMEEmail = "", ""
	}
	first.ACMEURL, first.ACMEEmail = cmp.Or(r.ACMEURL, first.ACMEURL), updated(first.ACMEEmail, r.ACMEEmail)
	first.Advertise = cmp.Or(r.Advertise, first.Advertise)
	if r.SetsAccessLog {
		first.AccessLog = r.AccessLog
	}
	if len(r.TrustedProxies) > 0 {
		first.TrustedProxies = slices.DeleteFunc(slices.Clone(r.TrustedProxies), func(text string) bool { return text == none })
	}
	return first
}

// checkOthers keeps a request from taking the name of another site, and an addition from
// interrupting them.
func (r Request) checkOthers(saved, next sites) error {
	site := next.find(r.Service)
	others := slices.DeleteFunc(next.serving(), func(other Settings) bool { return other.Service == r.Service })
	for _, other := range others {
		for _, domain := range site.Domains {
			if slices.Contains(other.Domains, domain) {
				return fmt.Errorf("the domain %s belongs to the site %s; to move it, first repeat dona setup %[2]s with only its other domains, or with --remove", domain, other.Service)
			}
		}
	}
	if n := len(next.names()); n > sitefile.MaxNames {
		return fmt.Errorf("the machine would have %d domains; the limit is %d", n, sitefile.MaxNames)
	}
	isAddition := len(others) > 0 && !saved.serves(r.Service)
	if isAddition && !slices.Equal(proxyFlags(saved.First), proxyFlags(next.First)) {
		return fmt.Errorf("the flags of the proxy apply to all sites, and a change restarts it; change them separately with dona setup %s", others[0].Service)
	}
	return nil
}
