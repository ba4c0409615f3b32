package totals

import (
	"net/netip"
	"net/url"
	"strings"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/internal/spec/limits"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// A siteFilter selects the sites of a report. The zero value selects all.
type siteFilter struct {
	exact string
	part  string // in lower case
}

func (t *Totals) siteFilterOf(req *controlplanev1.GetTrafficRequest) (siteFilter, error) {
	for _, field := range []struct{ name, value string }{{"site", req.Site}, {"query", req.Query}} {
		if err := refusal.Check(field.name, limits.Text(field.value, maxSiteLen)); err != nil {
			return siteFilter{}, err
		}
		if t.HideNames && field.value != "" {
			return siteFilter{}, refusal.Field(field.name, "cannot be selected, because pool.store_names is false on this host")
		}
	}
	return siteFilter{exact: req.Site, part: strings.ToLower(hostOf(strings.TrimSpace(req.Query)))}, nil
}

// hostOf returns the host of a URL or of host:port, and any other text unchanged.
func hostOf(text string) string {
	if _, err := netip.ParseAddr(text); err == nil {
		return text
	}
	for _, raw := range []string{text, "//" + text} {
		if u, err := url.Parse(raw); err == nil && u.Hostname() != "" {
			return strings.TrimSuffix(u.Hostname(), ".")
		}
	}
	return text
}

func (f siteFilter) matches(site string) bool {
	if f.exact != "" && !strings.EqualFold(site, f.exact) {
		return false
	}
	return f.part == "" || strings.Contains(strings.ToLower(site), f.part)
}
