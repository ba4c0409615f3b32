package pages

import (
	"cmp"
	"net/netip"
	"net/url"
	"slices"

	"github.com/dodona-project/dodona/internal/evidence/safepath"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Any client can send any Host header, and many applications accept all. So a release has to serve
// only the names that the user gave, and those with an audience. Beside a registered name, that
// means aliasAddresses addresses, and one visit for every aliasShare of the registered name's.
const (
	aliasAddresses = 4
	aliasShare     = 10
)

// An origin is a scheme and a host, with the audience of its remembered pages.
type origin struct {
	root      url.URL
	visits    uint64
	addresses uint32 // of its most widely used page; 0 = unknown
	shared    bool   // two clients have used it
}

func rootOf(u *url.URL) url.URL { return url.URL{Scheme: u.Scheme, Host: u.Host, Path: "/"} }

// ip is invalid if the host is a name.
func (s origin) ip() netip.Addr {
	ip, _ := netip.ParseAddr(s.root.Hostname())
	return ip
}

// reach is how many addresses count for the origin. Scanners everywhere try each public IP address.
func (s origin) reach() uint32 {
	public := s.ip().IsGlobalUnicast() && !s.ip().IsPrivate()
	if public || !s.shared {
		return 1
	}
	return cmp.Or(s.addresses, assumedAddresses)
}

// isAliasOf reports whether visitors use the origin as well as the main one.
func (s origin) isAliasOf(main origin, registered bool) bool {
	switch {
	case !s.shared, s.ip().IsValid():
		return false
	case s.addresses == 0, s.root.Host == main.root.Host:
		return true
	case registered:
		return s.addresses >= aliasAddresses && aliasShare*s.visits >= main.visits
	}
	return s.addresses > 1 || main.addresses <= 1 // behind a load balancer, all clients may have one address
}

// origins have the widest audience first.
type origins []origin

func originsOf(remembered []*donav1.Page) (all origins) {
	for _, p := range remembered {
		u, err := safepath.ParseURL(p.Url)
		if err != nil {
			continue
		}
		if all.index(u) < 0 {
			all = append(all, origin{root: rootOf(u)})
		}
		s := &all[all.index(u)]
		s.visits += p.Visits
		s.addresses = max(s.addresses, p.Addresses)
		onlyName := u.Path == "/" && p.MediaType == "" // a proxy reports nothing else for a single client
		s.shared = s.shared || !onlyName || p.Addresses > 1
	}
	slices.SortStableFunc(all, func(a, b origin) int {
		namesFirst := cmp.Compare(a.ip().BitLen(), b.ip().BitLen())
		return cmp.Or(cmp.Compare(b.reach(), a.reach()), cmp.Compare(b.visits, a.visits), namesFirst)
	})
	return all
}

func (all origins) index(u *url.URL) int {
	return slices.IndexFunc(all, func(s origin) bool { return s.root == rootOf(u) })
}

// firstPage returns the registered URL, or else the root of the main origin, or else that of the
// first listed URL. Without any, it is only a path.
func (all origins) firstPage(registered string, listed []string) *url.URL {
	if u, err := safepath.ParseURL(registered); err == nil {
		return u
	}
	if len(all) > 0 {
		return &all[0].root
	}
	for _, text := range listed {
		if u, err := safepath.ParseURL(text); err == nil && u.Host != "" {
			return new(rootOf(u))
		}
	}
	return &url.URL{Path: "/"}
}

// aliases returns the roots of the origins that visitors use besides that of the first page.
func (all origins) aliases(first *url.URL, registered bool) (roots []url.URL) {
	main := origin{root: rootOf(first)}
	if at := all.index(first); at >= 0 {
		main = all[at]
	}
	for _, s := range all {
		if s.isAliasOf(main, registered) {
			roots = append(roots, s.root)
		}
	}
	return roots
}
