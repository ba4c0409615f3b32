package demo

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/dodona-project/dodona/host/residency/residencyreport"
)

const (
	recordsDir = "audit"
	keyFile    = "attestation.pem"
	pageFile   = "residency.html"

	verifyCommand = "attest verify " + recordsDir + " --key " + keyFile + " --boundary " + boundary + " --html " + pageFile
)

// audit fetches the signed records, stops every process, and then verifies the records.
func (t *tour) audit(ctx context.Context) error {
	t.story.chapter("7. An auditor verifies offline where the calls went")
	counted, err := t.measure(ctx)
	if err != nil {
		return err
	}
	served := t.sidecarCalls + counted.sum(where{}, func(r reading) int { return r.Confirmed })
	if err := os.Link(t.path("host", "data", keyFile), t.path(keyFile)); err != nil {
		return err
	}
	fetch := fmt.Sprintf("attest fetch --all --from %d --out %s", t.auditFrom.Unix(), recordsDir)
	err = t.await(ctx, "the callers' last reports", func(ctx context.Context) error {
		if err := os.RemoveAll(t.path(recordsDir)); err != nil {
			return fatalError{err}
		}
		if err := t.configure(ctx, fetch); err != nil {
			return fatalError{err}
		}
		report, err := t.verify(ctx)
		if err != nil {
			return fatalError{err}
		}
		c := recordsMatch(report, served)
		return need(c.OK, "%s", c.Text)
	})
	if err != nil {
		return err
	}
	t.story.tell("$ dona %s", fetch)

	t.closeClients()
	if problems := t.end(true); len(problems) > 0 {
		return errors.New(strings.Join(problems, "; "))
	}
	t.story.tell("the host and all services are stopped; the auditor has only those files and a public key")
	t.story.tell("$ dona %s", verifyCommand)
	report, err := t.verify(ctx)
	if err != nil {
		return err
	}
	t.story.check(recordsMatch(report, served))
	t.story.check(boundaryProven(report, t.ips[euRegion] != t.ips[usRegion]))
	if len(t.story.failed) > 0 {
		return nil // the files stay with the logs
	}
	return t.keepReport()
}

func (t *tour) verify(ctx context.Context) (*residencyreport.Report, error) {
	out, err := t.dona(ctx, verifyCommand+" --no-memory --json")
	if err != nil {
		return nil, err
	}
	var report residencyreport.Report
	if err := json.Unmarshal(out, &report); err != nil {
		return nil, fmt.Errorf("read the result of dona attest verify: %w", err)
	}
	return &report, nil
}

// keepReport moves the auditor's files out of the tour's directory, which has private keys and is deleted.
func (t *tour) keepReport() error {
	dir, err := tempDir("dona-audit-")
	if err != nil {
		return err
	}
	for _, name := range []string{recordsDir, keyFile, pageFile} {
		if err := os.Rename(t.path(name), filepath.Join(dir, name)); err != nil {
			return errors.Join(err, os.RemoveAll(dir))
		}
	}
	t.page = filepath.Join(dir, pageFile)
	return nil
}
