package api_test

import (
	"archive/zip"
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func downloadReport(ctx context.Context, client donav1.ResidencyReportsClient, req *donav1.ResidencyReportRequest) (file []byte, conclusion *donav1.ResidencyConclusion, err error) {
	stream, err := client.GetResidencyReport(ctx, req)
	for err == nil {
		var chunk *donav1.ResidencyReportChunk
		if chunk, err = stream.Recv(); err == nil {
			file = append(file, chunk.Data...)
			conclusion = chunk.Conclusion
		}
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return file, conclusion, err
}

func TestResidencyReport(t *testing.T) {
	e := newEdge(t)
	temp := t.TempDir()
	t.Setenv("TMPDIR", temp)
	client := donav1.NewRegionsClient(e.conn)
	_, err := client.SetRegion(ctx(t), &donav1.SetRegionRequest{Name: "eu-west", Boundary: new("eu"), Force: true})
	fatal(t, err)
	e.createServices("pay")
	countPending(e, "pay", "host:a", func(c *audit.Counts) {
		c.Flow(residency.Flow{Route: routeOf("front eu-west declared eu us-east declared crossing"), Count: 5, Span: thisMoment()}, time.Minute)
	})

	file, conclusion, err := downloadReport(ctx(t), donav1.NewResidencyReportsClient(e.conn), &donav1.ResidencyReportRequest{Boundary: "eu"})
	fatal(t, err)
	archive, err := zip.NewReader(bytes.NewReader(file), int64(len(file)))
	fatal(t, err)
	page, err := fs.ReadFile(archive, "report.html")
	fatal(t, err)
	if conclusion.GetVerdict() != "crossed" || !strings.Contains(string(page), conclusion.GetText()) {
		t.Errorf("the page lacks the conclusion, or it is wrong: %v", conclusion)
	}
	_, _, err = downloadReport(ctx(t), donav1.NewResidencyReportsClient(e.conn), &donav1.ResidencyReportRequest{Boundary: "mars"})
	refused(t, "an unknown boundary", err, codes.FailedPrecondition, "they show eu")
	_, _, err = downloadReport(ctx(t), donav1.NewResidencyReportsClient(e.conn), &donav1.ResidencyReportRequest{FromUnix: 2, ToUnix: 1})
	refused(t, "a reversed period", err, codes.InvalidArgument, "from_unix")
	if left, err := os.ReadDir(temp); err != nil || len(left) > 0 {
		t.Errorf("temporary files: %v, %v", left, err)
	}
}
