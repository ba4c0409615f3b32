//go:build linux

package pooltraffic

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// A site refuses three proxies of each gateway. One gateway sees that in plain responses, and a
// client reports it to the other, which sees only tunnels.
func TestOperatorSeesBansAndExtractsOtherProxies(t *testing.T) {
	p := startPool(t)
	var refused, accepted []string
	for i, s := range p.proxies() {
		address := addressOf(s.Proxy)
		if i%proxiesPerUpstream == 0 {
			accepted = append(accepted, address)
		} else {
			refused = append(refused, address)
			p.refusedByStrict.Store(p.exits[address], true)
		}
	}
	systest.Eventually(t, func() error {
		p.provokeBans()
		var banned []string
		for _, s := range p.proxies() {
			if len(s.Avoided) > 0 {
				banned = append(banned, addressOf(s.Proxy))
			}
		}
		if !slices.Equal(banned, refused) {
			return fmt.Errorf("%v are banned, want %v", banned, refused)
		}
		return nil
	})
	p.awaitEqualTotals()
	for command, lines := range map[string][]string{
		"pool proxies": {
			refused[0] + ` +AVAILABLE .* banned by 127.0.0.1 until \S+ \S+ \(status 403\)$`,
			refused[5] + ` +AVAILABLE .* banned by 127.0.0.1 until \S+ \S+ \(reported by a client, only for client bob\)$`,
		},
		"pool availability": {`^tiny: 4 banned \(4 by 127.0.0.1\)`, `^micro: 2 banned`},
		"pool traffic":      {`^  127.0.0.1 +` + refused[0] + ` .* status 403 +\d`, `^  127.0.0.1 +` + refused[5] + ` .* only for client bob +\S+$`},
	} {
		out := p.MustDona(command)
		t.Logf("%s\n%s", command, out)
		for _, line := range lines {
			if !regexp.MustCompile("(?m)" + line).Match(out) {
				t.Errorf("%s has no line %s", command, line)
			}
		}
	}

	var extracted []string
	for i := range accepted {
		for _, x := range query(p, &controlplanev1.ExtractResponse{}, fmt.Sprint("pool extract --routing all --key k", i)).Proxies {
			extracted = append(extracted, addressOf(x.Proxy))
		}
	}
	slices.Sort(extracted)
	slices.Sort(accepted)
	if strings.Join(extracted, " ") != strings.Join(accepted, " ") {
		t.Errorf("extracted %v, want %v", extracted, accepted)
	}
}
