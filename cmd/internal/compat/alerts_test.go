//go:build compat

package compat

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/systest"
	"github.com/dodona-project/dodona/sdk/dona/identity"
	"github.com/dodona-project/dodona/sdk/dona/svidfile"
)

// The alert rules of earlier releases page an operator when dona_alarms counts a rollout.
func TestReleasedAlertIgnoresANotice(t *testing.T) {
	t.Parallel()
	d := newDeployment(t, current, "embedded")
	d.startHost(current)
	d.startNotesRollout(current)
	d.awaitMetrics(`dona_rollout_alarms 1`, `dona_alarms{source="rollout"} 0`)
	d.failSaves(current)
	d.awaitMetrics(`dona_rollout_alarms 1`, `dona_alarms{source="rollout"} 1`)
}

// awaitMetrics waits until one scrape of the host has all the lines.
func (d *deployment) awaitMetrics(lines ...string) {
	d.t.Helper()
	source, err := svidfile.Open(d.Path("host/admin/operator"), svidfile.Options{})
	must(d.t, err)
	must(d.t, source.Close())
	client := &http.Client{Timeout: patience, Transport: &http.Transport{TLSClientConfig: identity.ClientTLS(source), DisableKeepAlives: true}}
	systest.Within(d.t, patience, func() error {
		page, err := get(client, "https://"+d.httpAddress+"/metrics")
		must(d.t, err)
		for _, line := range lines {
			if !strings.Contains(string(page), "\n"+line+"\n") {
				return fmt.Errorf("the metrics lack %s", line)
			}
		}
		return nil
	})
}
