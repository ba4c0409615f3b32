// Package explore defines the settings explore, explore_pages and explore_login of a rollout, which
// clients, hosts and the rehearsal share.
package explore

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/net/http/httpguts"

	"github.com/dodona-project/dodona/internal/evidence/safepath"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// The values of explore.
const (
	None    = "none"
	Sitemap = "sitemap"
	Links   = "links"
	Browser = "browser"
)

// Modes lists the values of explore.
func Modes() []string { return []string{None, Sitemap, Links, Browser} }

// IsOn reports whether a value of explore adds pages to a rehearsal.
func IsOn(mode string) bool { return mode == Sitemap || FollowsLinks(mode) }

// FollowsLinks reports whether a value of explore follows links. No default may have such a value:
// a link such as /tasks/7/done can change data, and nothing in its URL reliably shows that.
func FollowsLinks(mode string) bool { return mode == Links || mode == Browser }

// CheckMode validates a value of explore, which may be empty.
func CheckMode(mode string) error {
	if mode != "" && !slices.Contains(Modes(), mode) {
		return fmt.Errorf("must be none, sitemap, links or browser, got %.40q", mode)
	}
	return nil
}

// Values of explore_pages.
const (
	DefaultPages   = 40
	WholeSitePages = 500 // for a new site, and for two local versions
	MaxPages       = 10_000
)

// CheckPages validates a value of explore_pages, where 0 selects the default.
func CheckPages(pages uint32) error {
	if pages > MaxPages {
		return fmt.Errorf("must be at most %d, got %d", MaxPages, pages)
	}
	return nil
}

// ImplyRehearsal turns on rehearse in settings that explore, unless they specify it.
func ImplyRehearsal(r *donav1.StartRolloutRequest) {
	explores := IsOn(r.Explore) || r.ExploreLogin != nil
	if explores && r.Rehearse == nil {
		r.Rehearse = new(true)
	}
}

// maxNameLen limits a user name and a header name, in bytes.
const maxNameLen = 256

// CheckLogin validates the explore_login of a rollout, which may be absent.
func CheckLogin(r *donav1.StartRolloutRequest) error {
	login := r.GetExploreLogin()
	switch {
	case login == nil:
		return nil
	case login.Header == "":
		return checkForm(r)
	case login.Page != "" || login.User != "":
		return errors.New("must have either header, or page and user")
	case len(login.Header) > maxNameLen || !httpguts.ValidHeaderFieldName(login.Header):
		return errors.New("header must be only a name, such as Authorization; its value is a secret of the host")
	}
	return nil
}

func checkForm(r *donav1.StartRolloutRequest) error {
	login := r.ExploreLogin
	page, err := safepath.ParseURL(login.Page)
	switch {
	case err != nil || page.Host != "":
		return errors.New("requires either header, or a page such as /login")
	case len(login.User) > maxNameLen || strings.ContainsFunc(login.User, unicode.IsControl):
		return fmt.Errorf("user must be one line of at most %d bytes", maxNameLen)
	case safepath.Excluded(page.Path, r.RehearseExclude):
		return errors.New("has a page that rehearse_exclude excludes")
	case r.Explore == None, r.Explore == Links:
		return errors.New("has a login page, which requires explore: browser or sitemap")
	}
	return nil
}
