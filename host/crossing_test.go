package host_test

import (
	"context"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/internal/testwait"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestCrossingAlarmSurvivesARestart(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	flags := map[string]string{"data-dir": filepath.Join(t.TempDir(), "data"), "store": "embedded", "heartbeat": "1m"}
	r := start(t, flags)
	r.waitReady()
	_, err := donav1.NewRegionsClient(r.dial()).SetRegion(ctx, &donav1.SetRegionRequest{Name: "eu-west", Boundary: new("eu")})
	check(t, err)
	_, client := r.clients()
	stream, err := client.RegisterEndpoint(ctx)
	check(t, err)
	check(t, stream.Send(&donav1.EndpointHeartbeat{Service: "pay", EndpointId: "east", Address: "east.invalid:80", Variant: "v1", Region: "us-east"}))
	_, err = stream.Header()
	check(t, err)
	call := &donav1.CallOutcome{Service: "pay", Variant: "v1", EndpointId: "east", ConfigVersion: 1 << 62, UnixMs: time.Now().UnixMilli()}
	_, err = client.ReportStats(ctx, &donav1.StatsBatch{ReporterId: "a", Sequence: 1, CallerRegion: new("eu-west"), Calls: []*donav1.CallOutcome{call}})
	check(t, err)
	waitForAlarm := func() {
		admin, _ := r.clients()
		testwait.Until(t, "the alarm", func() bool {
			h, _ := admin.GetHost(ctx, &donav1.GetHostRequest{})
			return slices.ContainsFunc(h.GetAlarms(), func(text string) bool { return strings.Contains(text, "called pay in us-east without an exception") })
		})
	}
	waitForAlarm()
	check(t, r.stop())
	r = start(t, flags)
	r.waitReady()
	waitForAlarm()
}
