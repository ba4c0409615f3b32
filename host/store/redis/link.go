package redis

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/dodona-project/dodona/host/store"
)

// errMoved means that a connection reached another server than the one that was
// checked. The next look finds out which.
var errMoved = fmt.Errorf("%w: the server at this address has changed; revalidating", store.ErrUnavailable)

// link is one server whose data was recognised. Each connection of it is to that
// very server, or is not made; when the server or the generation changes, there
// is a new link.
type link struct {
	place
	runID  string
	id     string // of the generation
	whose  string // both, as scripts compare them
	boxed  any    // whose, once for all commits
	epoch  uint64
	client *redis.Client

	durable    bool   // nothing is lost at a crash of the server; under backend.mu
	kept       uint64 // see store.Info, as first
	first      uint64
	adoption   *store.Adoption
	online     atomic.Int64              // replicas that are connected
	candidates atomic.Int64              // replicas that a failover could promote
	shortSince atomic.Pointer[time.Time] // nil while there are enough of them
	confirmed  atomic.Uint64             // newest hard revision known to be confirmed

	attended atomic.Bool // see backend.attend

	rounds rounds
	gone   chan struct{} // closed when the link is given up
	once   sync.Once
}

func (b *backend) newLink(p place, runID, id string) (*link, error) {
	l := &link{place: p, runID: runID, id: id, whose: whose(id, runID), gone: make(chan struct{})}
	l.boxed = l.whose
	l.rounds.next = newRound()
	l.rounds.wake = make(chan struct{}, 1)
	o, err := b.serverOptions(p.addr)
	if err != nil {
		return nil, err
	}
	o.MaxIdleConns = 8
	o.OnConnect = func(ctx context.Context, cn *redis.Conn) error {
		text, err := cn.Info(ctx, "server").Result()
		if err != nil {
			return err
		}
		if infoField(text, "run_id") != runID {
			b.poke()
			return errMoved
		}
		return nil
	}
	l.client = redis.NewClient(o)
	return l, nil
}

func (b *backend) serverOptions(addr string) (*redis.Options, error) {
	t := &b.o.Target
	o, err := b.o.clientOptions(addr, t.User, "store.redis.password_file", t.PasswordFile)
	if err != nil {
		return nil, err
	}
	o.DB = t.DB
	return o, nil
}

// close gives the link up: who waits on it is told.
func (l *link) close() {
	l.once.Do(func() {
		close(l.gone)
		_ = l.client.Close()
	})
}

// infoField returns one field of an INFO answer, "" when it is not there.
func infoField(info, name string) string {
	for line := range strings.Lines(info) {
		if value, ok := strings.CutPrefix(line, name+":"); ok {
			return strings.TrimSpace(value)
		}
	}
	return ""
}

// server is what a look at a server has found out about it.
type server struct {
	runID      string
	replicas   int64 // connected, in step and heard
	appendOnly string
	fsync      string // always, everysec, no; "" = not told
	skipsFsync bool   // no-appendfsync-on-rewrite is yes
	eviction   string
	attached   int  // replicas in any state
	backlog    bool // a replica was attached within repl-backlog-ttl
	usage      store.Usage
	found      found
}

// inspect asks a server all that has to be known before it is used, in two calls.
func (b *backend) inspect(ctx context.Context, c redis.Cmdable) (s server, err error) {
	// First what a server that is loading refuses: the rest it answers, slowly.
	if s.found, err = b.inspectData(ctx, c); err != nil {
		return s, err
	}
	ctx, cancel := b.within(ctx)
	defer cancel()
	pipe := c.Pipeline()
	info := pipe.Info(ctx, "server")
	replication := pipe.Info(ctx, "replication")
	config := pipe.ConfigGet(ctx, "*append*")
	memory := pipe.Info(ctx, "memory") // several sections at once are new in Redis 7
	persistence := pipe.Info(ctx, "persistence")
	if err := exec(ctx, pipe); err != nil {
		return s, err
	}
	if err := info.Err(); err != nil {
		return s, err
	}
	if s.runID = infoField(info.Val(), "run_id"); s.runID == "" || len(s.runID) > 40 {
		return s, fmt.Errorf("%w: the server does not report a run_id of at most 40 characters, so restarts cannot be detected", store.ErrRefused)
	}
	v := infoField(info.Val(), "redis_version")
	if major, minor := versionOf(v); major < 6 || major == 6 && minor < 2 {
		return s, fmt.Errorf("%w: the server is Redis %.32q; 6.2 or later is required", store.ErrRefused, v)
	}
	if err := replication.Err(); err != nil {
		return s, err
	}
	if infoField(replication.Val(), "role") != "master" {
		return s, fmt.Errorf("%w: the server is a replica, not the master", store.ErrUnavailable)
	}
	s.replicas = replicasOf(replication.Val())
	s.attached = attachedOf(replication.Val())
	s.backlog = infoField(replication.Val(), "repl_backlog_active") == "1"
	s.usage = usageOf(memory.Val())
	return s, s.settings(config, memory, persistence)
}

// exec makes the calls of a pipeline, of which each answer has its own error. It
// returns the one of a connection that was not made, which none of them has.
func exec(ctx context.Context, pipe redis.Pipeliner) error {
	cmds, err := pipe.Exec(ctx)
	if err == nil || slices.ContainsFunc(cmds, func(c redis.Cmder) bool { return c.Err() != nil }) {
		return nil
	}
	return err
}

func versionOf(text string) (major, minor int) {
	parts := strings.SplitN(text, ".", 3)
	if len(parts) < 2 {
		return 0, 0
	}
	major, _ = strconv.Atoi(parts[0])
	minor, _ = strconv.Atoi(parts[1])
	return major, minor
}

// silent is how long a replica, which says each second how far it is, may say nothing
// and still be counted, in seconds. The master itself takes it for connected for a
// minute.
const silent = 5

// attachedOf counts the replicas in any state. A backup with redis-cli --rdb also
// attaches, but announces no port and cannot be promoted.
func attachedOf(info string) int {
	n, _ := strconv.Atoi(infoField(info, "connected_slaves"))
	return max(n-strings.Count(info, ",port=0,"), 0)
}

// replicasOf counts the replicas in an INFO answer that are online and answered recently.
func replicasOf(info string) (n int64) {
	for line := range strings.Lines(info) {
		name, fields, _ := strings.Cut(strings.TrimSpace(line), ":")
		if number, ok := strings.CutPrefix(name, "slave"); !ok || strings.Trim(number, "0123456789") != "" {
			continue
		}
		online, recent := false, false
		for field := range strings.SplitSeq(fields, ",") {
			online = online || field == "state=online"
			if text, ok := strings.CutPrefix(field, "lag="); ok {
				// Redis subtracts two different clocks, so the lag is -1 for a few
				// milliseconds of each second if the replica has just answered.
				lag, err := strconv.Atoi(text)
				recent = err == nil && lag <= silent
			}
		}
		if online && recent {
			n++
		}
	}
	return n
}

// settings notes what decides over durability. A user who may not read the
// configuration sees some of it in INFO.
func (s *server) settings(config *redis.MapStringStringCmd, memory, persistence *redis.StringCmd) error {
	if err := config.Err(); err == nil {
		s.appendOnly, s.fsync = config.Val()["appendonly"], config.Val()["appendfsync"]
		s.skipsFsync = config.Val()["no-appendfsync-on-rewrite"] == "yes"
	} else if !rejectedCommand(err) {
		return err
	}
	if err := errors.Join(memory.Err(), persistence.Err()); err != nil {
		return err
	}
	s.eviction = infoField(memory.Val(), "maxmemory_policy")
	if s.appendOnly == "" {
		s.appendOnly = map[string]string{"1": "yes", "0": "no"}[infoField(persistence.Val(), "aof_enabled")]
	}
	// The volatile policies evict only keys that expire, and none of the store's does.
	if s.eviction != "noeviction" && !strings.HasPrefix(s.eviction, "volatile-") {
		return fmt.Errorf("%w: the server's maxmemory-policy is %.32q, so it may evict store keys; set it to noeviction or a volatile-* policy", store.ErrRefused, s.eviction)
	}
	return nil
}

// rejectedCommand reports whether the server denies or does not support a command.
// Managed services word this in different ways, so any generic ERR reply counts.
// redis.HasErrorPrefix cannot test for that: it strips "ERR " before comparing.
func rejectedCommand(err error) bool {
	return redis.IsPermissionError(err) || strings.HasPrefix(serverText(err), "ERR ")
}

func (b *backend) inspectData(ctx context.Context, c redis.Cmdable) (f found, err error) {
	ctx, cancel := b.within(ctx)
	defer cancel()
	fields := []string{"format", "generation", "kept", "first", "state", "adopted", "adopted_by", "adopted_was"}
	// Two calls: of a client that has to say its password first, a server takes none with
	// more than ten arguments, and says something else.
	pipe := c.Pipeline()
	record, missed := pipe.HMGet(ctx, b.keys.meta, fields...), pipe.HGet(ctx, b.keys.meta, "missed")
	if err := exec(ctx, pipe); err != nil {
		return f, err
	}
	list, err := record.Result()
	if err != nil {
		return f, err
	}
	for i, to := range []*uint64{&f.Format, &f.Generation, &f.Kept, &f.First} {
		text, ok := list[i].(string)
		if !ok {
			continue
		}
		f.Exists = true
		if *to, err = strconv.ParseUint(text, 10, 64); err != nil || *to >= maxNumber {
			*to = 0
			f.Damaged = fmt.Sprintf("field %s of its generation record %s is %.64q, not a number below 2^52", fields[i], b.keys.meta, text)
		}
	}
	if text, ok := list[4].(string); ok {
		f.Exists, f.raw = true, text
		s, ok := parseState(text)
		if !ok {
			f.Damaged = fmt.Sprintf("field state of its generation record %s is malformed (%d bytes)", b.keys.meta, len(text))
		}
		f.ID, f.Master, f.Revision, f.Hard, f.Confirmed, f.Clock = s.id, s.runID, s.revision, s.hard, s.confirmed, s.clock
		f.Skew = s.skew
	}
	if reason, ok := list[5].(string); ok {
		a := &store.Adoption{Generation: f.Generation, Reason: reason}
		a.Actor, _ = list[6].(string)
		a.Found, _ = list[7].(string)
		f.Adoption = a
	}
	text, err := missed.Result()
	if err != nil && !errors.Is(err, redis.Nil) {
		return f, err
	}
	if text != "" {
		f.rawMissed = text
		if err := json.Unmarshal([]byte(text), &f.Missed); err != nil || f.Missed.Generation >= maxNumber || f.Missed.Revision >= maxNumber {
			f.Damaged = fmt.Sprintf("field missed of its generation record %s is malformed", b.keys.meta)
			f.Missed = seen{}
		}
	}
	if !f.Exists {
		n, err := c.Exists(ctx, b.keys.heads).Result()
		if err != nil {
			return f, err
		}
		f.Remains = n > 0
	}
	return f, nil
}

// assess publishes an inspected server's usage and durability. It reports whether the
// server also keeps soft writes through any fault. The caller holds looking.
func (b *backend) assess(p place, s *server) (durable bool) {
	if b.o.Target.Kind == Standalone {
		p.replicas = b.countReplicas(s)
	}
	words, durable := b.o.durability(p, s)
	b.mu.Lock()
	changed := b.durability != "" && b.durability != words
	b.durability, b.knownRisk, b.usage = words, b.o.knownRisk(p, s), s.usage
	b.serverSkew = time.Duration(s.found.Skew) * time.Microsecond
	b.mu.Unlock()
	if changed {
		b.log.Warn("the server's durability has changed", "durability", words)
	}
	return durable
}

// countReplicas estimates the failover candidates behind a single address. A replica
// that has lost its connection can still be promoted, so the last one counts for as
// long as the server keeps a backlog for it.
func (b *backend) countReplicas(s *server) int {
	if s.attached > 0 || !s.backlog {
		b.replicas = s.attached
	}
	return b.replicas
}

// durability says in words what a hard write is worth on this server.
func (o *Options) durability(p place, s *server) (words string, durable bool) {
	const not = "not durable: "
	alone := o.Target.Kind == Standalone && p.replicas == 0 && o.Replicas == 0
	also := "" // a master that is back before it was replaced is what its replicas copy
	if !alone {
		also = " (on all replicas too, if it restarts before a failover)"
	}
	waitsForAll := p.replicas >= 0 && p.replicas <= o.Replicas
	switch {
	case o.ReplicationOnly && s.diskRisk() != "" && waitsForAll:
		return not + fmt.Sprintf("only replication protects the data (store.redis.replication_only): writes wait for %d of %[1]d replicas, "+
			"and can be lost if all servers fail, or the master restarts before a failover", o.Replicas), false
	case s.appendOnly == "":
		return not + "cannot be verified: the server does not report whether the append-only file is enabled", false
	case s.appendOnly != "yes":
		return not + "the append-only file is disabled (appendonly is no), so a Redis crash loses writes since the last snapshot" + also, false
	case s.fsync == "":
		return not + "cannot be verified: CONFIG GET is disabled or denied, so appendfsync is unknown", false
	case s.fsync != "always":
		return not + fmt.Sprintf("appendfsync is %.16s, so a machine crash loses the latest writes%s; set it to always", s.fsync, also), false
	case s.skipsFsync:
		return not + "no-appendfsync-on-rewrite is yes, so a machine crash during a rewrite or a snapshot loses up to 30 s of writes" + also + "; set it to no", false
	case alone:
		return "durable", true
	case o.Replicas == 0:
		return not + "store.redis.replicas is 0, so writes do not wait for a replica and a failover can lose them", false
	case p.replicas > o.Replicas:
		words = not + fmt.Sprintf("writes wait for %d of %d replicas (store.redis.replicas), so a failover to another replica can lose them", o.Replicas, p.replicas)
		if down := p.replicas - s.attached; down > 0 {
			words += fmt.Sprintf("; %d of them disconnected", down)
			if o.Target.Kind == Sentinel {
				words += ": if removed for good, run SENTINEL RESET " + o.Target.Master + " on each Sentinel"
			}
		}
		return words, false
	case p.replicas < 0:
		return not + "cannot be verified: the number of replicas is unknown", false
	}
	return "durable", false
}
