// Package source loads the proxy lists of upstreams from the configuration, from files in the
// host's list directory and from servers. host/pool/supply runs a [Keeper], which polls each
// source and returns only complete lists.
//
// Invalid lines are skipped. A failing source keeps its last good list, whose proxies expire
// with their TTL, and [Status] reports the error. Credentials in a list are never stored, so
// each host reads every list itself.
package source

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/pool/poolconfig"
	"github.com/dodona-project/dodona/host/pool/proxylist"
	"github.com/dodona-project/dodona/host/pool/secret"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/proxycheck"
)

// Bounds of a read.
const (
	MaxBytes     = 16 << 20
	MaxRejected  = 100 // that a list keeps; Dropped counts the others
	timeout      = 30 * time.Second
	readTimeouts = 10 // a read of several pages may take this many request timeouts
)

// List is what a source had when it was read last. Nobody changes it.
type List struct {
	Entries  []proxylist.Entry // those with a credential carry it
	Rejected []proxylist.Rejected
	Dropped  int       // rejected lines beyond those in Rejected
	Read     time.Time // when it was read, or found unchanged
	Layout   string    // see proxylist.Reader.Layout
}

// Options are what sources share.
type Options struct {
	Dir     string              // of file sources; empty: there are none
	Client  *http.Client        // of http sources; nil = NewClient()
	Timeout time.Duration       // of one request; 0 = 30 s
	Now     func() time.Time    // nil = time.Now
	Report  func(Status)        // of reads that fail and of those that work again; may be nil
	Changed func(string, *List) // an upstream's list was read; from that source's goroutine
	Secrets *secret.Resolver    // for the request headers of http sources
}

// reader reads one source.
type reader struct {
	source  poolconfig.Source
	list    proxylist.Options
	dir     string
	client  *http.Client
	secrets *secret.Resolver
	timeout time.Duration // of one request; 0 = the default
	version version       // of last
	last    *List         // nil before the first good read
}

// errNone is a list without a proxy. It is a failure: servers of lists answer so
// when they have a trouble of their own.
var errNone = errors.New("has no usable proxy")

// read reads the source once. The error holds nothing of the list, and nothing of
// an URL, which may hold a token.
func (r *reader) read(ctx context.Context, now time.Time) (*List, error) {
	list, v, err := r.once(ctx, now)
	if err == nil {
		r.last, r.version = list, v
	} else if errors.Is(err, errNone) && r.last != nil {
		err = fmt.Errorf("%w; keeping the last good list (to stop using its proxies, disable the upstream)", err)
	}
	return list, err
}

func (r *reader) once(ctx context.Context, now time.Time) (list *List, v version, err error) {
	if r.source.Type == poolconfig.Static {
		entries, rejected := proxylist.ParseAll(r.source.Proxies, r.list)
		list, err = r.take(entries, rejected, now)
		return list, v, err
	}
	parsed, err := r.parser(ctx, now)
	if err != nil {
		return nil, v, err
	}
	if r.source.Type == poolconfig.File {
		v, err = r.readFile(parsed)
	} else {
		v, err = r.download(ctx, parsed)
	}
	if errors.Is(err, errNotModified) {
		again := *r.last
		again.Read = now
		return &again, v, nil
	}
	if err != nil {
		return nil, v, err
	}
	if slices.ContainsFunc(parsed.Entries, func(e proxylist.Entry) bool { return !e.Expires.IsZero() }) {
		v = version{} // the same text gives another list later
	}
	if list, err = r.take(parsed.Entries, parsed.Rejected, now); err == nil {
		list.Layout = parsed.Layout()
		list.shareEntries(r.last)
	}
	return list, v, err
}

func (r *reader) parser(ctx context.Context, now time.Time) (*proxylist.Reader, error) {
	o, s := r.list, r.source
	zone, err := s.Zone()
	if err != nil {
		return nil, fmt.Errorf("source.timezone %w", err)
	}
	o.JSON, o.Template, o.Items, o.Fields = s.Format == poolconfig.JSON, s.Template, s.Items, s.Fields
	o.Zone, o.Now, o.MaxEntries = zone, now, limits.ProxiesPerUpstream
	if proxycheck.WholeList(ctx) {
		o.MaxEntries = 0
	}
	return proxylist.NewReader(o)
}

func (r *reader) readFile(list *proxylist.Reader) (v version, err error) {
	if r.dir == "" {
		return v, errors.New("file sources require a lists directory on this host; set pool.lists_dir")
	}
	text, err := secret.ReadBelow(r.dir, r.source.Path, MaxBytes)
	if err != nil {
		return v, fmt.Errorf("the list %w", err)
	}
	v.digest = digestOf(text)
	if v == r.version {
		return v, errNotModified
	}
	if _, err := list.Add(text); err != nil {
		return v, fmt.Errorf("the list %w", err)
	}
	return v, nil
}

func (r *reader) take(entries []proxylist.Entry, rejected []proxylist.Rejected, now time.Time) (*List, error) {
	list := &List{Entries: entries, Rejected: rejected, Read: now}
	if more := len(list.Rejected) - MaxRejected; more > 0 {
		list.Rejected, list.Dropped = list.Rejected[:MaxRejected:MaxRejected], more
	}
	if len(list.Entries) == 0 && r.source.Type != poolconfig.Static {
		if len(list.Rejected) > 0 {
			return nil, fmt.Errorf("the list %w (%s)", errNone, list.Rejected[0])
		}
		return nil, fmt.Errorf("the list %w", errNone)
	}
	return list, nil
}
