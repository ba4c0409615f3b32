//go:build linux

package pooltraffic

import (
	"bytes"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// filesWith lists the files in a directory that contain a text.
func (p *pool) filesWith(dir, text string) (files []string) {
	systest.Must(p.t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		content, err := os.ReadFile(path)
		if bytes.Contains(content, []byte(text)) {
			files = append(files, path)
		}
		return err
	}))
	return files
}

// The setting is changed on a host that has already stored names.
func TestNamesStayOutOfTheStore(t *testing.T) {
	p := startPoolOn(t, proxiesPerUpstream, func(s *systest.System) *systest.Cluster { return s.StartClusterOn(nil, hostSettings, "only") })
	host, g := p.Hosts[0], p.gateways[0]
	const site = "127.77.88.99"
	through := &url.URL{Scheme: "http", Host: g.listen, User: url.UserPassword(longLogin, password)}
	useNames := func(bans uint64) {
		systest.Until(t, "a ban report to be accepted", func() bool {
			status, _ := p.send(through, http.MethodPost, fmt.Sprintf("http://dodona.invalid/ban?url=http://%s&proxy=%s", site, p.proxies()[0].Proxy.ProxyId))
			return status == http.StatusOK
		})
		p.request(g, "http", longLogin, site)
		systest.Until(t, "the request to be counted", func() bool {
			totals := query(p, &controlplanev1.GetTrafficResponse{}, "pool traffic")
			return totals.Total.GetAttempts() > 0 && totals.Total.GetBans() >= bans
		})
	}
	found := func() []string {
		return append(p.filesWith(host.DataDir, site), p.filesWith(host.DataDir, longLogin)...)
	}
	useNames(1)
	host.Stop(systest.Patience)
	if files := found(); len(files) < 2 {
		t.Fatalf("by default, both names should be stored; found them in %v", files)
	}

	host.Flags = append(host.Flags, "--pool-store-names=false")
	host.Serve()
	useNames(2)
	systest.Eventually(t, func() error {
		out := string(p.MustDona("pool traffic --day")) + string(p.MustDona("pool proxies"))
		if strings.Contains(out, site) || strings.Contains(out, longLogin) || !strings.Contains(out, "banned by (hidden)") {
			return fmt.Errorf("got\n%s", out)
		}
		logged, _ := p.logged(nil)
		total := query(p, &controlplanev1.GetTrafficResponse{}, "pool traffic").Total
		if got := countsOf(total); got != logged["total"] {
			return fmt.Errorf("the totals are %+v, and the access logs have %+v", got, logged["total"])
		}
		return nil
	})
	t.Logf("%s", p.MustDona("pool traffic"))
	host.Stop(systest.Patience)
	_, err := p.Run(p.Program("dona"), "store", "compact", "--data-dir", host.DataDir)
	systest.Must(t, err)
	if files := found(); len(files) > 0 {
		t.Errorf("names are left in %v", files)
	}
}
