package api

import (
	"archive/zip"
	"bufio"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/residency/attestset"
	"github.com/dodona-project/dodona/host/residency/residencyreport"
	"github.com/dodona-project/dodona/internal/protocol/attestindex"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/attest"
)

const (
	maxReportDownloads = 2 // at a time
	reportChunkBytes   = 256 << 10
	reportPageFile     = "report.html"
	// reportProgressEvery also keeps a reverse proxy from closing the response as idle.
	reportProgressEvery = 500 * time.Millisecond
)

// reportsServer serves dona.v1.ResidencyReports.
type reportsServer struct {
	donav1.UnimplementedResidencyReportsServer
	c         *ControlPlane
	downloads atomic.Int32 // in progress
}

func (s *reportsServer) GetResidencyReport(req *donav1.ResidencyReportRequest, stream donav1.ResidencyReports_GetResidencyReportServer) error {
	if err := (audit.Question{Chain: audit.HostChain, FromUnix: req.FromUnix, ToUnix: req.ToUnix}).Check(); err != nil {
		return err
	}
	if err := refusal.Check("boundary", limits.Text(req.Boundary, limits.NameLen)); err != nil {
		return err
	}
	defer s.downloads.Add(-1)
	if s.downloads.Add(1) > maxReportDownloads {
		return refusal.New(refusal.Exhausted, "the host is already preparing %d reports; try again when one has finished", maxReportDownloads)
	}
	dir, err := newScratchDir(s.c.TempDir)
	if err != nil {
		return err
	}
	defer dir.remove()
	d := &reportDownload{stream: stream, dir: dir}
	asked := attestset.Request{Asked: attestindex.Asked{FromUnix: req.FromUnix, ToUnix: req.ToUnix}}
	var fetched *attestset.Fetched
	if err := d.run(donav1.ResidencyReportChunk_STAGE_FETCHING, func(ctx context.Context) (err error) {
		fetched, err = attestset.Fetch(ctx, ownRecords{s.c, &regionsServer{c: s.c}}, dir.path, asked)
		return err
	}); err != nil {
		return reportError(err)
	}
	var report *residencyreport.Report
	if err := d.run(donav1.ResidencyReportChunk_STAGE_VERIFYING, func(ctx context.Context) (err error) {
		report, err = s.writePage(ctx, dir.path, fetched.Nonce, req.Boundary)
		return err
	}); err != nil {
		return reportError(err)
	}
	if err := d.sendZIP(); err != nil {
		return err
	}
	return stream.Send(&donav1.ResidencyReportChunk{Conclusion: conclusionMessage(report)})
}

// ownRecords lets the host fetch from itself. A role that may read the index may read every chain.
type ownRecords struct {
	*ControlPlane
	*regionsServer
}

// writePage verifies a set as dona attest verify does without a checkpoint, so both write the same page.
func (s *reportsServer) writePage(ctx context.Context, dir, nonce, boundary string) (*residencyreport.Report, error) {
	set, err := attestset.Open(dir)
	if err != nil {
		return nil, err
	}
	key, err := attest.ParseKey(s.c.Attester.Signer.PublicPEM())
	if err != nil {
		return nil, err
	}
	report, err := residencyreport.Build(ctx, set, attestset.Options{Key: key, Nonce: &nonce}, boundary)
	if err != nil {
		return nil, err
	}
	page, err := report.HTML()
	if err != nil {
		return nil, err
	}
	return report, os.WriteFile(filepath.Join(dir, reportPageFile), page, 0o600)
}

// reportError shows the client why the records give no page.
func reportError(err error) error {
	if fault, ok := errors.AsType[*attest.Fault](err); ok {
		return refusal.New(refusal.Precondition, "the report cannot be made: %v", fault)
	}
	return err
}

// A reportDownload is one call of GetResidencyReport.
type reportDownload struct {
	stream donav1.ResidencyReports_GetResidencyReportServer
	dir    *scratchDir
}

// run reports progress until work returns. It stops the work if the client has left, or the
// directory has grown too large.
func (d *reportDownload) run(stage donav1.ResidencyReportChunk_Stage, work func(context.Context) error) error {
	ctx, cancel := context.WithCancel(d.stream.Context())
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- work(ctx) }()
	for tick := time.Tick(reportProgressEvery); ; {
		if err := d.sendProgress(stage); err != nil {
			cancel()
			<-done //nolint:errcheck // it must not write after the directory is removed
			return err
		}
		select {
		case err := <-done:
			return err
		case <-tick:
		}
	}
}

func (d *reportDownload) sendProgress(stage donav1.ResidencyReportChunk_Stage) error {
	size := d.dir.size()
	if size > d.dir.limit {
		return refusal.New(refusal.Precondition, "the records of this period exceed %d MiB, which is all the space that the host has for them; "+
			"choose a shorter period or whole days in UTC, or use dona attest fetch --all", d.dir.limit>>20)
	}
	if size == 0 { // the index comes first
		stage = donav1.ResidencyReportChunk_STAGE_WAITING
	}
	return d.stream.Send(&donav1.ResidencyReportChunk{Stage: stage, FetchedBytes: size})
}

func (d *reportDownload) sendZIP() error {
	chunks := bufio.NewWriterSize(d, reportChunkBytes)
	archive := zip.NewWriter(chunks)
	if err := archive.AddFS(os.DirFS(d.dir.path)); err != nil {
		return err
	}
	if err := archive.Close(); err != nil {
		return err
	}
	return chunks.Flush()
}

// Write sends a part of the ZIP file.
func (d *reportDownload) Write(data []byte) (int, error) {
	for part := range slices.Chunk(data, reportChunkBytes) {
		chunk := &donav1.ResidencyReportChunk{Stage: donav1.ResidencyReportChunk_STAGE_SENDING, Data: slices.Clone(part)}
		if err := d.stream.Send(chunk); err != nil {
			return 0, err
		}
	}
	return len(data), nil
}
