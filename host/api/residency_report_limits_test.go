package api

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/dodona-project/dodona/host/internal/refusal"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

type reportStream struct {
	donav1.ResidencyReports_GetResidencyReportServer
}

func (reportStream) Context() context.Context                { return context.Background() }
func (reportStream) Send(*donav1.ResidencyReportChunk) error { return nil }

func TestReportDownloadsAreLimited(t *testing.T) {
	var s reportsServer
	s.downloads.Store(maxReportDownloads)
	err := s.GetResidencyReport(&donav1.ResidencyReportRequest{}, reportStream{})
	if !refusal.Is(err, refusal.Exhausted) || s.downloads.Load() != maxReportDownloads {
		t.Errorf("one download too many: %v, and %d are counted", err, s.downloads.Load())
	}
}

func TestReportStopsAtTheLimitOfItsDirectory(t *testing.T) {
	d := reportDownload{reportStream{}, &scratchDir{path: t.TempDir(), limit: 10}}
	err := d.run(donav1.ResidencyReportChunk_STAGE_FETCHING, func(ctx context.Context) error {
		if err := os.WriteFile(filepath.Join(d.dir.path, "index.json"), make([]byte, 11), 0o600); err != nil {
			return err
		}
		<-ctx.Done()
		return nil
	})
	if !refusal.Is(err, refusal.Precondition) {
		t.Errorf("got %v, want the limit's error", err)
	}
}
