package delivery

import (
	"cmp"
	"context"
	"errors"
	"strconv"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

// deleteBatch is how many releases or artifacts one transaction deletes.
const deleteBatch = 500

func checkDelete(field string, invalid error, reason string) error {
	return cmp.Or(refusal.Check(field, invalid), refusal.Check("reason", limits.Text(reason, limits.ReasonLen)))
}

// remove runs a deletion, which has to work on a full store too.
func (c *Controller) remove(ctx context.Context, fn func(store.Tx) error) error {
	return c.o.Store.Update(store.WithPriority(ctx, store.Critical), store.Hard, fn)
}

// loadForDelete reads a record for its audit entry. A corrupt one can still be deleted.
func loadForDelete(tx store.ReadTx, key string, m proto.Message, what string) error {
	version, err := store.Load(tx, key, m)
	switch {
	case errors.Is(err, store.ErrDamaged):
		proto.Reset(m)
		return nil
	case err == nil && version == 0:
		return refusal.New(refusal.NotFound, "%s not found", what)
	}
	return err
}

// DeleteService deletes everything about a service except its audit log. Each
// transaction is audited and leaves the service consistent, so an interrupted call can be
// repeated. For admin, see [service.Plane.CheckDelete].
func (c *Controller) DeleteService(ctx context.Context, actor string, req *donav1.DeleteServiceRequest, admin bool) error {
	svc := req.GetService()
	err := checkDelete("service", limits.Service(svc), req.GetReason())
	for complete := false; err == nil && !complete; {
		err = c.remove(ctx, func(tx store.Tx) (err error) {
			if complete, err = c.deleteSome(tx, svc, admin); err != nil {
				return err
			}
			return c.o.Audit.Append(tx, svc, audit.Entry{Kind: "service.delete", Actor: actor, Detail: map[string]string{
				"complete": strconv.FormatBool(complete), "reason": req.GetReason(),
			}})
		})
	}
	return err
}

func (c *Controller) deleteSome(tx store.Tx, svc string, admin bool) (complete bool, err error) {
	if err := c.o.Plane.CheckDelete(tx, svc, admin); err != nil {
		return false, err
	}
	if err := c.CheckIdle(tx, svc); err != nil {
		return false, err
	}
	if err := c.o.Rollouts.Forget(tx, svc); err != nil {
		return false, err
	}
	artifacts := 0
	releases, err := store.PurgeIndex(tx, releaseIndex(svc), releaseIndex(svc)+"/", deleteBatch)
	if err == nil && releases < deleteBatch { // no release may outlive its artifact
		artifacts, err = store.PurgeIndex(tx, artifactIndex(svc), artifactKey(svc, ""), deleteBatch)
	}
	if err != nil {
		return false, err
	}
	if max(releases, artifacts) == deleteBatch {
		return false, c.uncount(tx, svc, releases, artifacts)
	}
	if _, err := store.PurgeIndex(tx, deploymentIndex(svc), deploymentKey(svc, ""), 0); err != nil {
		return false, err
	}
	if err := tx.Delete(totalsKey(svc)); err != nil {
		return false, err
	}
	return true, c.o.Plane.Delete(tx, svc)
}

func (c *Controller) uncount(tx store.Tx, svc string, releases, artifacts int) error {
	_, err := c.count(tx, svc, func(t *statev1.Delivery) error {
		t.DeletedReleases = min(t.DeletedReleases+uint64(releases), t.Releases)
		t.Artifacts -= min(uint32(artifacts), t.Artifacts)
		return nil
	})
	return err
}

// DeleteRelease deletes a release that no active deployment uses.
func (c *Controller) DeleteRelease(ctx context.Context, actor string, req *donav1.DeleteReleaseRequest) error {
	id := req.GetReleaseId()
	svc, number, err := parseReleaseID(id)
	if err := checkDelete("release_id", err, req.GetReason()); err != nil {
		return err
	}
	member := strconv.FormatUint(number, 10)
	return c.remove(ctx, func(tx store.Tx) error {
		var r statev1.ReleaseState
		if err := loadForDelete(tx, releaseKey(svc, number), &r, "release "+id); err != nil {
			return err
		}
		d, err := live(tx, svc)
		if err != nil {
			return err
		}
		if d.GetSpec().GetReleaseId() == id {
			return refusal.New(refusal.Precondition, "release %s is in use by the active deployment %s", id, d.GetId())
		}
		if err := store.PurgeMember(tx, releaseIndex(svc), releaseIndex(svc)+"/", member); err != nil {
			return err
		}
		if err := c.uncount(tx, svc, 1, 0); err != nil {
			return err
		}
		return c.o.Audit.Append(tx, svc, audit.Entry{Kind: "release.delete", Actor: actor, Detail: map[string]string{
			"id": id, "number": member, "artifact_id": r.Release.GetArtifactId(), "variant": r.Release.GetVariant(), "reason": req.GetReason(),
		}})
	})
}

// DeleteArtifact deletes an artifact that no release uses.
func (c *Controller) DeleteArtifact(ctx context.Context, actor string, req *donav1.DeleteArtifactRequest) error {
	id := req.GetArtifactId()
	svc, version, err := parseArtifactID(id)
	if err := checkDelete("artifact_id", err, req.GetReason()); err != nil {
		return err
	}
	// Releases are immutable, so all but the last page are checked without blocking writers.
	var from uint64
	for next := uint64(1); next != 0; {
		from = next
		if err := c.o.Store.View(ctx, func(tx store.ReadTx) (err error) {
			next, err = checkUnused(tx, svc, id, from, listPage)
			return err
		}); err != nil {
			return err
		}
	}
	return c.remove(ctx, func(tx store.Tx) error {
		var a statev1.ArtifactState
		if err := loadForDelete(tx, artifactKey(svc, version), &a, "artifact "+id); err != nil {
			return err
		}
		if err := c.uncount(tx, svc, 0, 1); err != nil { // conflicts with a concurrent CreateRelease
			return err
		}
		if _, err := checkUnused(tx, svc, id, from, store.MaxScan); err != nil {
			return err
		}
		if err := store.PurgeMember(tx, artifactIndex(svc), artifactKey(svc, ""), version); err != nil {
			return err
		}
		return c.o.Audit.Append(tx, svc, audit.Entry{Kind: "artifact.delete", Actor: actor, Detail: map[string]string{
			"id": id, "version": version, "digest": a.Artifact.GetDigest(), "reason": req.GetReason(),
		}})
	})
}

// checkUnused fails if a page of releases refers to the artifact. It returns the first
// number of the next page, or 0 after the last.
func checkUnused(tx store.ReadTx, svc, artifact string, from uint64, limit int) (next uint64, err error) {
	entries, err := tx.Scan(releaseIndex(svc), from, store.MaxScore, limit)
	if err != nil {
		return 0, err
	}
	if err := store.Fetch(tx, entries, func(member string) string { return releaseIndex(svc) + "/" + member }); err != nil {
		return 0, err
	}
	for _, e := range entries {
		r, err := loadRelease(tx, svc, e.Score)
		if err != nil && !errors.Is(err, store.ErrDamaged) {
			return 0, err
		}
		if r.GetArtifactId() == artifact {
			return 0, refusal.New(refusal.Precondition, "artifact %s is in use by release %s; delete the release first", artifact, releaseID(svc, e.Score))
		}
	}
	if len(entries) < limit {
		return 0, nil
	}
	return entries[limit-1].Score + 1, nil
}
