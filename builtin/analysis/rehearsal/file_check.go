package rehearsal

import (
	"context"
	"fmt"
	"time"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/report"
	"github.com/dodona-project/dodona/internal/evidence/classify"
)

// The content of up to maxComparedFiles is compared, for up to fileTime.
const (
	maxComparedFiles = 2000
	fileTime         = 10 * time.Second
)

type usedFile struct {
	fetch.CheckedFile
	page, endpoint string
}

// A fileCheck finds the scripts and style sheets whose content has changed, and in directories the
// images too. It reads each file once from both versions, after all pages.
type fileCheck struct {
	*scope
	seen    map[string]bool
	code    []usedFile
	images  []usedFile
	changed []report.ChangedFile
}

func (c *fileCheck) add(page string, canary *fetch.View) {
	for _, f := range canary.CheckedFiles() {
		if f.IsBroken() || c.seen[f.Path] {
			continue
		}
		switch used := (usedFile{f, page, canary.Endpoint}); {
		case f.Kind.IsCode() && len(c.code) < maxComparedFiles:
			c.code, c.seen[f.Path] = append(c.code, used), true
		case f.Kind.IsImage() && c.options.Static && len(c.images) < maxComparedFiles:
			c.images, c.seen[f.Path] = append(c.images, used), true
		}
	}
}

// finish counts a script or a style sheet that stable lacks as changed, because a build renames it then.
func (c *fileCheck) finish(ctx context.Context, stableEndpoint string) {
	ctx, cancel := context.WithTimeout(ctx, fileTime)
	defer cancel()
	for _, f := range append(c.code, c.images...) {
		if ctx.Err() != nil || c.stable.Pacer.IsThrottled() || c.canary.Pacer.IsThrottled() {
			return
		}
		before, status := c.stable.Checksum(ctx, stableEndpoint, c.onStable(f.Asset))
		isChanged := f.Kind.IsCode() && classify.Status(status) == classify.NotFound
		if before != 0 {
			after, _ := c.canary.Checksum(ctx, f.endpoint, f.Asset)
			isChanged = after != 0 && after != before
		}
		if isChanged {
			c.changed = append(c.changed, report.ChangedFile{File: fmt.Sprintf("%.120s", f.Path), Page: f.page})
		}
	}
}
