package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/client/cache"
	"github.com/dodona-project/dodona/internal/client/hosts"
	"github.com/dodona-project/dodona/internal/client/inflight"
	"github.com/dodona-project/dodona/internal/routing/mirror"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
	"github.com/dodona-project/dodona/sdk/dona/digest"
)

// held is the newest snapshot that was applied.
type held struct {
	snapshot *mirror.Snapshot // nil = none
	program  *decide.Program
	where    string // a host, or a file
	fromDisk bool
	// provisional is set for a snapshot from the default cache. Any host's snapshot replaces it,
	// because the cluster may have been recreated with the same CA.
	provisional bool
	ownPrimary  bool // it differs from the host's snapshot; see keepPrimary
}

func (h *held) version() uint64 {
	if h.snapshot == nil {
		return 0
	}
	return h.snapshot.Version()
}

// isOtherView reports whether a host's snapshot of the held version may differ from the held one,
// because that was made for another caller or for another place, or has the caller's own primary.
func (h *held) isOtherView(next *mirror.Snapshot) bool {
	return h.fromDisk || h.ownPrimary || !proto.Equal(h.snapshot.Config().GetBoundaries(), next.Config().GetBoundaries())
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
	// errBehind says that a host has an older snapshot than is held.
	errBehind = errors.New("this host is behind, or its data was lost or restored from a backup")
	// errRenamed ends a stream under a name that reports no longer carry: a host
	// counts what is reported of a version for the watch of the same name. It also ends one
	// that has claimed to support mTLS, after [Service.ForgoMTLS].
	errRenamed = errors.New("the client's description changed")
)

// watch keeps the snapshot up to date until ctx ends.
func (s *Service) watch(ctx context.Context) {
	if s.client.cache.enabled() {
		s.client.work.Go(func() { s.keep(ctx) })
	}
	s.client.startWatch(ctx, s)
}

func (s *Service) streamEnded(a *attempt, err error) {
	s.wantFull = errors.Is(err, errFull) || s.wantFull && !errors.Is(err, errBehind)
	s.calls.Starting.Store(s.client.cache.enabled() && a.start.ended.Err() == nil)
	s.lost(fmt.Errorf("host %s: %w", a.host.address, err))
	if isDenial(err) {
		s.deny(err)
	}
	s.client.opts.Log.Info("watch ended", "service", s.name, "host", a.host.address, "error", err)
}

func (s *Service) maxDelay() time.Duration {
	if s.denial.Load() != nil {
		return redialDelay() // calls fail until the watch learns that access is back
	}
	return hosts.Never
}

func (s *Service) watchRequest(clientID string) *donav1.WatchConfigRequest {
	return &donav1.WatchConfigRequest{
		Service:       s.name,
		ClientId:      clientID,
		ListenerId:    s.client.listener.String(),
		CallerService: s.client.opts.CallerService,
		CallerRegion:  s.client.opts.CallerRegion,
		DigestFormat:  digest.Format,
		AcceptDelta:   true,

		SupportsPreviews: true,
		SendsAccount:     true,
		SupportsMtls:     new(s.supportsMTLS()),
	}
}

// takeStale uses a frame from a host without a store if it is valid and not older than the held
// snapshot. Such a host cannot know whether a denial has ended.
func (s *Service) takeStale(frame *donav1.ConfigSnapshot, h *host) {
	isNews := frame.GetForm() != donav1.ConfigSnapshot_FORM_UNCHANGED && frame.GetVersion() >= s.held.version()
	if !isNews || s.denial.Load() != nil {
		return
	}
	if used, _ := s.take(frame, h); used {
		s.lost(fmt.Errorf("host %s: %w", h.address, errNoStore))
	}
}

// resume makes a new stream build on the held snapshot, and not on the frames of the previous stream.
func (s *Service) resume(req *donav1.WatchConfigRequest, start *startup) {
	start.Lock()
	defer start.Unlock()
	s.received = nil
	have := s.held.base()
	if have != nil && have.Version() > 0 && !s.wantFull {
		sum := have.Checksum()
		req.LastVersion, req.LastChecksum = have.Version(), sum[:]
	}
}

func (s *Service) stream(ctx context.Context, a *attempt) error {
	h := a.host
	patience := time.AfterFunc(hosts.Never, func() { a.cancel(errBehind) })
	defer patience.Stop()
	id, named := s.client.reporter.ID()
	stay := context.AfterFunc(named, func() { a.cancel(errRenamed) })
	defer stay()
	req := s.watchRequest(id)
	if req.GetSupportsMtls() {
		defer context.AfterFunc(s.withoutMTLS, func() { a.cancel(errRenamed) })()
	}
	if !a.isProbe() {
		s.resume(req, a.start)
		ctx = s.withPrimaryEpoch(ctx, a.start)
	}
	stream, err := donav1.NewControlPlaneClient(h.conn).WatchConfig(ctx, req)
	if err != nil {
		return err
	}
	behind := false
	take := func(frame *donav1.ConfigSnapshot) error {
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
			behind, s.wantFull = false, false
			a.worked()
		}
		return nil
	}
	return receive(ctx, a, stream, take, s.takeStale)
}

// reject says that a snapshot is not used, and why.
func (s *Service) reject(version uint64, h *host, err error) {
	s.client.reporter.Rejected(s.name, version, err.Error())
	s.client.opts.Log.Error("snapshot rejected", "service", s.name, "version", version, "host", h.address, "error", err)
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
		newlyExempt := f.GetBoundaries().GetExempt() && !have.Config().GetBoundaries().GetExempt()
		if sameOutsideChecksum(f, have.Config()) && !newlyExempt {
			s.received = have
			s.setCookieKey(f.GetCookieKey())
			s.use(s.held.program, h)
			return true, nil
		}
		full := withLastResort(have.Config(), f.GetLastResort())
		full.UpstreamTimeoutMs, full.Rehearsal = f.GetUpstreamTimeoutMs(), f.GetRehearsal()
		full.Preview, full.RouteWatch = f.GetPreview(), f.GetRouteWatch()
		full.CallerRegion, full.Connection = f.GetCallerRegion(), f.GetConnection()
		if newlyExempt {
			full.Boundaries = f.GetBoundaries()
		}
		s.setCookieKey(f.GetCookieKey())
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
	next, err = s.keepPrimary(next)
	if err != nil {
		return false, err
	}
	sameVersion := have != nil && version == have.Version() && version > 0
	if sameVersion && !s.held.isOtherView(next) {
		if next.Checksum() != have.Checksum() {
			return false, fmt.Errorf("version %d has checksum %x, but the copy from %s has %x: two hosts disagree about one version",
				version, next.Checksum(), s.held.where, have.Checksum())
		}
		if sameOutsideChecksum(next.Config(), have.Config()) {
			if next == s.received {
				s.received = have // the same: one copy is enough
			}
			s.setCookieKey(next.Config().GetCookieKey())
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
	previous := s.held
	s.held = held{snapshot: next, program: program, where: "host " + h.address, ownPrimary: next != s.received}
	s.setCookieKey(next.Config().GetCookieKey())
	s.saveSoon() // first, because the client may be closed as soon as the snapshot is in use
	s.use(program, h)
	if previous.snapshot != nil && !cache.SameRules(previous.snapshot.Config(), next.Config()) {
		s.flush() // or a crash would bring the previous rules back
	}
	return true, nil
}

// sameOutsideChecksum compares the fields in which hosts of different releases can disagree
// about one version.
func sameOutsideChecksum(a, b *donav1.ConfigSnapshot) bool {
	sameForIngress := a.GetUpstreamTimeoutMs() == b.GetUpstreamTimeoutMs() && proto.Equal(a.GetRehearsal(), b.GetRehearsal())
	sameForRollout := proto.Equal(a.GetPreview(), b.GetPreview()) && proto.Equal(a.GetRouteWatch(), b.GetRouteWatch())
	sameChoice := a.GetCallerRegion() == b.GetCallerRegion() && proto.Equal(a.GetLastResort(), b.GetLastResort())
	sameRouting := sameChoice && proto.Equal(a.GetConnection(), b.GetConnection())
	return sameForIngress && sameForRollout && sameRouting
}

// compile prepares a snapshot for this caller. Only the watch calls it.
func (s *Service) compile(config *donav1.ConfigSnapshot) (*decide.Program, error) {
	p, err := decide.CompileFor(config, &s.loads, decide.Caller{Region: s.client.opts.CallerRegion, Zone: s.client.opts.CallerZone})
	if err == nil {
		s.client.reporter.Track(p)
	}
	return p, err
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

// use decides by what is held from now on, as a host holds it too.
func (s *Service) use(program *decide.Program, h *host) {
	s.changed.Store(&watchStatus{host: h.address})
	s.apply(program)
	s.admit()
	s.tell()
	s.open()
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
		if errors.Is(err, errSilent) || inflight.PacketsLost(err) {
			s.calls.Returns.CutOff()
		}
		s.useStale()
	}
	s.changed.Store(&now)
	s.tell()
}

func (s *Service) open() { s.readyOnce.Do(func() { close(s.ready) }) }
