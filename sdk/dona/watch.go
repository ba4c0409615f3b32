package dona

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/backoff"
	"github.com/dodona-project/dodona/internal/reason"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
	"github.com/dodona-project/dodona/sdk/dona/digest"
	"github.com/dodona-project/dodona/sdk/dona/internal/cache"
	"github.com/dodona-project/dodona/sdk/dona/internal/flight"
	"github.com/dodona-project/dodona/sdk/dona/mirror"
	"github.com/dodona-project/dodona/sdk/internal/hosts"
)

// firstFrame bounds how long a host may take to answer a watch.
const firstFrame = 10 * time.Second

// held is the newest snapshot that was applied.
type held struct {
	snapshot *mirror.Snapshot // nil = none
	program  *decide.Program
	where    string // a host, or a file
	// provisional is set for a snapshot from the default cache. Any host's snapshot replaces it,
	// because the cluster may have been recreated with the same CA.
	provisional bool
}

func (h *held) version() uint64 {
	if h.snapshot == nil {
		return 0
	}
	return h.snapshot.Version()
}

// base returns the snapshot on which hosts must build, or nil.
func (h *held) base() *mirror.Snapshot {
	if h.provisional {
		return nil
	}
	return h.snapshot
}

var (
	// errFull asks for the whole snapshot again, whatever is held.
	errFull = errors.New("snapshot is corrupt")
	// errSilent says that a host took a stream, or a report, and did not answer in time.
	errSilent = fmt.Errorf("no response within %v", firstFrame)
	// errBehind says that a host has an older snapshot than is held.
	errBehind = errors.New("this host is behind, or its data was lost or restored from a backup")
	// errRenamed ends a stream under a name that reports no longer carry: a host
	// counts what is reported of a version for the watch of the same name.
	errRenamed = errors.New("the client's reporter ID changed")
)

// watch keeps the snapshot up to date until ctx ends.
func (s *Service) watch(ctx context.Context) {
	var disk diskStart
	if s.client.cache.enabled() {
		disk.begin(s.client, s.startFromDisk)
		s.client.work.Go(func() { s.keep(ctx) })
	}
	reconnect := s.client.newReconnector()
	full := false
	for h := s.client.next(hosts.None); h != nil; {
		err := s.stream(ctx, h, &disk, full, func() {
			reconnect.applied()
			s.client.note(h, nil)
			full = false
		})
		if ctx.Err() != nil {
			return
		}
		if errors.Is(err, errRenamed) {
			continue // nothing is wrong with the host
		}
		s.client.note(h, err)
		if storeProblem(err) || reason.Of(err) == reason.StaleCertificate {
			reconnect.retry.Applied() // the host is up, so keep polling it for the end of the problem
		}
		full = errors.Is(err, errFull) || full && !errors.Is(err, errBehind)
		disk.hostFailed(s.client, h, err)
		disk.Lock()
		s.lost(fmt.Errorf("host %s: %w", h.address, err))
		disk.Unlock()
		if status.Code(err) == codes.PermissionDenied {
			s.dropLastResort()
		}
		s.client.opts.log.Info("watch ended", "service", s.name, "host", h.address, "error", err)
		// A host that sent damage is there and can send the whole snapshot soon.
		h = reconnect.wait(ctx, h, err, reconnect.retry.Next(full || s.client.another(h)))
	}
}

// stream runs one watch until it ends and calls applied for each frame that was
// good.
func (s *Service) stream(ctx context.Context, h *host, disk *diskStart, full bool, applied func()) error {
	api, err := s.client.api(ctx, h)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	late := time.AfterFunc(firstFrame, func() { cancel(errSilent) })
	defer late.Stop()
	patience := time.AfterFunc(hosts.Never, func() { cancel(errBehind) })
	defer patience.Stop()
	leave := s.client.stay(h, cancel)
	defer leave()

	id, named := s.client.reporter.ID()
	stay := context.AfterFunc(named, func() { cancel(errRenamed) })
	defer stay()
	req := &donav1.WatchConfigRequest{
		Service:       s.name,
		ClientId:      id,
		ListenerId:    s.client.listener.String(),
		CallerService: s.client.opts.callerService,
		CallerRegion:  s.client.opts.callerRegion,
		DigestFormat:  digest.Format,
		AcceptDelta:   true,

		SupportsPreviews: true,
	}
	disk.Lock()
	have := s.held.base()
	disk.Unlock()
	if have != nil && have.Version() > 0 && !full {
		sum := have.Checksum()
		req.LastVersion, req.LastChecksum = have.Version(), sum[:]
	}
	s.received = nil
	behind := false
	stream, err := api.WatchConfig(ctx, req)
	for err == nil {
		var frame *donav1.ConfigSnapshot
		if frame, err = stream.Recv(); err != nil {
			break
		}
		late.Stop()
		disk.cancel()
		if cachedOnly(stream) {
			if frame.GetForm() != donav1.ConfigSnapshot_FORM_UNCHANGED {
				_, _ = s.take(frame, h) // used only if it is valid and newer
			}
			return errNoStore
		}
		used, err := s.take(frame, h)
		switch {
		case errors.Is(err, errBehind) && behind:
		case errors.Is(err, errBehind):
			s.reject(frame.GetVersion(), h, err)
			if req.LastVersion != s.held.version() || s.client.another(h) {
				return err
			}
			// It was told what we hold, and may catch up before another one is there.
			s.lost(fmt.Errorf("host %s: %w", h.address, err))
			behind = true
			patience.Reset(s.client.health.Another(h.place, time.Now()))
		case err != nil:
			s.reject(frame.GetVersion(), h, err)
			return err
		case used:
			patience.Stop()
			behind = false
			applied()
		}
	}
	if errors.Is(err, io.EOF) {
		return errors.New("the host closed the stream")
	}
	if cause := context.Cause(ctx); cause != nil && !errors.Is(cause, context.Canceled) {
		return cause
	}
	return err
}

// reject says that a snapshot is not used, and why.
func (s *Service) reject(version uint64, h *host, err error) {
	s.client.reporter.Rejected(s.name, version, err.Error())
	s.client.opts.log.Error("snapshot rejected", "service", s.name, "version", version, "host", h.address, "error", err)
}

// take takes in one frame and reports whether it is in use. An error says why the
// stream is of no use, with errBehind perhaps for now. A snapshot that this client
// cannot decide by is rejected without one, as the next version may be fine.
//
// What a stream sent is kept apart from what is held: deltas build on the former,
// so nothing is ever made of the frames of two hosts, and the latter is replaced
// only by something newer.
func (s *Service) take(f *donav1.ConfigSnapshot, h *host) (used bool, err error) {
	version := f.GetVersion()
	have := s.held.base()
	if f.GetForm() == donav1.ConfigSnapshot_FORM_UNCHANGED {
		if have == nil || version != have.Version() || len(f.GetChecksum()) > 0 && !bytes.Equal(f.GetChecksum(), have.Config().GetChecksum()) {
			return false, fmt.Errorf("%w: version %d is marked unchanged, but the current version is %d", errFull, version, s.held.version())
		}
		if sameOutsideChecksum(f, have.Config()) {
			s.received = have
			s.signer.SetKey(f.GetCookieKey())
			s.use(s.held.program, h)
			return true, nil
		}
		full := withLastResort(have.Config(), f.GetLastResort())
		full.UpstreamTimeoutMs, full.Rehearsal = f.GetUpstreamTimeoutMs(), f.GetRehearsal()
		full.Preview, full.RouteWatch = f.GetPreview(), f.GetRouteWatch()
		s.signer.SetKey(f.GetCookieKey())
		f = full
	}
	next, err := s.receive(f)
	if err != nil {
		return false, err
	}
	// What was received is what the next delta builds on, used here or not.
	s.received = next
	if have != nil && version < have.Version() {
		return false, fmt.Errorf("version %d is lower than %d from %s: %w", version, have.Version(), s.held.where, errBehind)
	}
	if have != nil && version == have.Version() && version > 0 {
		if next.Checksum() != have.Checksum() {
			return false, fmt.Errorf("version %d has checksum %x, but the copy from %s has %x: two hosts disagree about one version",
				version, next.Checksum(), s.held.where, have.Checksum())
		}
		if sameOutsideChecksum(next.Config(), have.Config()) {
			s.received = have // the same: one copy is enough
			s.signer.SetKey(next.Config().GetCookieKey())
			s.use(s.held.program, h)
			return true, nil
		}
	}
	program, err := s.compile(next.Config())
	if err != nil {
		err = fmt.Errorf("version %d: %w", version, err)
		s.reject(version, h, err)
		s.problem(h, err)
		return false, nil
	}
	s.held = held{snapshot: next, program: program, where: "host " + h.address}
	s.signer.SetKey(next.Config().GetCookieKey())
	s.saveSoon() // first, because the client may be closed as soon as the snapshot is in use
	s.use(program, h)
	return true, nil
}

// sameOutsideChecksum compares the fields in which hosts of different releases can disagree
// about one version.
func sameOutsideChecksum(a, b *donav1.ConfigSnapshot) bool {
	sameForIngress := a.GetUpstreamTimeoutMs() == b.GetUpstreamTimeoutMs() && proto.Equal(a.GetRehearsal(), b.GetRehearsal())
	sameForRollout := proto.Equal(a.GetPreview(), b.GetPreview()) && proto.Equal(a.GetRouteWatch(), b.GetRouteWatch())
	return sameForIngress && sameForRollout && proto.Equal(a.GetLastResort(), b.GetLastResort())
}

// compile prepares a snapshot for this caller. Only the watch calls it.
func (s *Service) compile(config *donav1.ConfigSnapshot) (*decide.Program, error) {
	p, err := decide.CompileForZone(config, &s.loads, s.client.opts.callerZone)
	if err == nil {
		s.client.reporter.Track(p)
	}
	return p, err
}

// saveSoon queues the held snapshot for the disk cache.
func (s *Service) saveSoon() {
	s.unsaved.Store(s.held.snapshot)
	select {
	case s.save <- struct{}{}:
	default:
	}
}

// receive makes the snapshot that a frame leads to on this stream, verified. An
// error with errFull says that the frame is damaged or does not fit.
func (s *Service) receive(f *donav1.ConfigSnapshot) (next *mirror.Snapshot, err error) {
	switch f.GetForm() {
	case donav1.ConfigSnapshot_FORM_DELTA:
		if s.received == nil {
			return nil, fmt.Errorf("%w: delta to version %d is the first frame", errFull, f.GetVersion())
		}
		next, err = s.received.Apply(f)
	case donav1.ConfigSnapshot_FORM_UNSPECIFIED, donav1.ConfigSnapshot_FORM_FULL:
		if f.GetService() != s.name {
			return nil, fmt.Errorf("snapshot is for service %.80q, expected %s", f.GetService(), s.name)
		}
		next, err = mirror.Full(f)
	default:
		err = fmt.Errorf("unsupported snapshot form %s", f.GetForm())
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errFull, err)
	}
	return next, nil
}

// saveEvery is the least time between two writes of a service's snapshot to disk:
// a write costs what the snapshot weighs, not what changed.
const saveEvery = time.Second

// keep writes the newest snapshot to disk, the first at once and the last when ctx
// ends, beside the watch: a slow disk delays no decision.
func (s *Service) keep(ctx context.Context) {
	save := func() {
		next, dir := s.unsaved.Swap(nil), s.client.cache.dir()
		if next == nil || dir == nil {
			return
		}
		if err := dir.Save(next.Config(), time.Now()); err != nil {
			s.client.opts.log.Warn("failed to cache the snapshot on disk", "service", s.name, "error", err)
		}
	}
	defer save()
	for {
		select {
		case <-s.save:
		case <-ctx.Done():
			return
		}
		save()
		if backoff.Sleep(ctx, saveEvery) != nil {
			return
		}
	}
}

// use decides by what is held from now on, as a host holds it too.
func (s *Service) use(program *decide.Program, h *host) {
	s.changed.Store(&watchStatus{host: h.address})
	s.apply(program)
	s.tell()
	s.open(true)
}

// problem notes a snapshot that was refused on a stream that goes on.
func (s *Service) problem(h *host, err error) {
	now := *s.changed.Load()
	now.host, now.problem = h.address, err
	s.changed.Store(&now)
}

// lost notes that no host confirms the snapshot any more.
func (s *Service) lost(err error) {
	now := *s.changed.Load()
	now.host, now.problem = "", err
	if st := s.current.Load(); st != nil && !st.stale {
		now.staleSince = time.Now()
		if errors.Is(err, errSilent) || flight.PacketsLost(err) {
			s.calls.Returns.CutOff()
		}
		s.useStale()
	}
	s.changed.Store(&now)
	s.tell()
}

func (s *Service) open(fresh bool) {
	s.readyOnce.Do(func() { close(s.ready) })
	if fresh {
		s.freshOnce.Do(func() { close(s.fresh) })
	}
}

// startFromDisk begins with the snapshot that was kept last, until a host answers.
func (s *Service) startFromDisk() {
	dir := s.client.cache.dir()
	if dir == nil {
		return
	}
	switch err := s.load(dir); {
	case err == nil:
		s.tell()
		s.open(false)
	case !errors.Is(err, cache.ErrNone):
		s.changed.Store(&watchStatus{disk: err, problem: s.changed.Load().problem})
		s.client.opts.log.Warn("ignoring the cached snapshot", "service", s.name, "error", err)
	}
}

func (s *Service) load(dir *cache.Dir) error {
	kept, err := dir.Load(s.name)
	if err != nil {
		return err
	}
	boundaries := kept.Snapshot.Config().GetBoundaries()
	if own := boundaries.GetByRegion()[s.client.opts.callerRegion]; own != "" && own != boundaries.GetCaller() {
		return fmt.Errorf("snapshot file %s was saved outside boundary %s, which this caller's region is in", kept.File, own)
	}
	program, err := s.compile(kept.Snapshot.Config())
	if err != nil {
		return fmt.Errorf("snapshot file %s: %w", kept.File, err)
	}
	s.signer.SetKey(kept.Snapshot.Config().GetCookieKey())
	s.held = held{snapshot: kept.Snapshot, program: program, where: "file " + kept.File, provisional: s.client.cache.isDefault()}
	s.changed.Store(&watchStatus{fromDisk: true, staleSince: kept.Saved, graceEnds: time.Now().Add(diskGrace), problem: s.changed.Load().problem})
	s.calls.Returns.Update(program)
	s.useStale()
	return nil
}
