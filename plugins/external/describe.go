package external

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/dodona-project/dodona/internal/text/line"
	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/runner"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// Limits of asking files what they are.
const (
	describeTime = 2 * time.Second  // one file
	examineTime  = 20 * time.Second // one that somebody installs or pins, who waits for nothing else
	describeAll  = 5 * time.Second  // one List
	// describeDropped replaces describeTime, and extends describeAll, for a dropped file. It is often
	// a script with a slow interpreter, on a machine that is busy building it.
	describeDropped = 15 * time.Second
	describeMost    = 64 << 10 // bytes of stdout
	atOnce          = 4
	// askAgain is how long a file that gave no answer is left in peace, unless
	// it changes: the machine may have been busy. A slow one waits four times as long as it took.
	askAgain = 10 * time.Second
)

// An answer is what a file said of itself, and which file it was.
type answer struct {
	file identity
	kind plugins.Kind
	err  error
	at   time.Time
	took time.Duration
}

// An identity changes whenever the file does.
type identity struct {
	dev, ino uint64
	size     int64
	changed  syscall.Timespec
}

func identityOf(info fs.FileInfo) identity {
	id := identity{size: info.Size()}
	if st, ok := info.Sys().(*syscall.Stat_t); ok {
		id.dev, id.ino, id.changed = uint64(st.Dev), st.Ino, changeTime(st)
	}
	return id
}

// errNotAsked means that a file has not had the time to say what it is.
var errNotAsked = errors.New("plugin kind not detected yet because other plugins are queued; try again")

// kindsOf returns the kinds of plugins' files. For one that does not say it is
// what an earlier file of the name said, and KindUnknown without that; one that
// was not asked and never said is left out. Whoever was asked longest ago comes
// first, so that those that do not answer keep nobody from being asked.
func (d *Dir) kindsOf(ctx context.Context, run plugins.Run, names []string) map[string]plugins.Kind {
	limit := describeAll
	if slices.ContainsFunc(names, d.isDropped) {
		limit += describeDropped
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	d.mu.Lock()
	slices.SortStableFunc(names, func(a, b string) int { return d.asked[a].Compare(d.asked[b]) })
	d.mu.Unlock()
	kinds := make(map[string]plugins.Kind)
	turn := make(chan struct{}, atOnce)
	var asking sync.WaitGroup
	for _, name := range names {
		turn <- struct{}{}
		asking.Go(func() {
			defer func() { <-turn }()
			kind, err := d.kindNow(ctx, run, name)
			listed := !errors.Is(err, errNotAsked) || d.isDropped(name)
			d.mu.Lock()
			defer d.mu.Unlock()
			if err == nil {
				d.said[name] = kind
			}
			if kind = d.said[name]; kind != "" || listed {
				kinds[name] = cmp.Or(kind, plugins.KindUnknown)
			}
		})
	}
	asking.Wait()
	return kinds
}

func (d *Dir) kindNow(ctx context.Context, run plugins.Run, name string) (plugins.Kind, error) {
	f, err := d.openUnpinned(ctx, name, run != nil)
	if err != nil {
		return "", err
	}
	defer func() { _ = f.Close() }()
	return d.ask(ctx, run, name, f)
}

// ask runs a file with --describe, unless it has said before what it is. Without
// run, and when ctx has ended, the answer is the last one, or errNotAsked.
func (d *Dir) ask(ctx context.Context, run plugins.Run, name string, f *file) (plugins.Kind, error) {
	file := identityOf(f.info)
	d.mu.Lock()
	known, ok := d.kinds[f.path]
	d.mu.Unlock()
	ok = ok && known.file == file
	current := known.err == nil || time.Since(known.at) < max(askAgain, 4*known.took)
	if ok && (current || run == nil) {
		return known.kind, known.err
	}
	var kind plugins.Kind
	var err error
	asked, began := run != nil && ctx.Err() == nil, time.Now()
	if asked {
		kind, err = d.describe(ctx, run, name, f)
	}
	switch {
	case asked && (err == nil || ctx.Err() == nil):
	case ok:
		return known.kind, known.err
	default: // it had no time, or not all of it
		return "", fmt.Errorf("%s: %w", f.path, errNotAsked)
	}
	switch {
	case err != nil && f.dropped:
		err = fmt.Errorf("%s is not a usable plugin: %w", f.path, err)
	case err != nil:
		err = fmt.Errorf("cannot detect the plugin kind of %s: %w; fix the plugin or configure it under plugins.<kind>.%s", f.path, err, name)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.asked[name] = time.Now()
	d.kinds[f.path] = answer{file: file, kind: kind, err: err, at: d.asked[name], took: time.Since(began)}
	return kind, err
}

// describe has a copy of a file run with --describe, and returns the kind it says.
func (d *Dir) describe(ctx context.Context, run plugins.Run, name string, f *file) (plugins.Kind, error) {
	program, digest, err := d.load(f, "")
	if err != nil {
		return "", err
	}
	defer program.Close()
	within := describeTime
	if f.dropped {
		within = describeDropped
	}
	said, err := describe(ctx, run, plugins.File{Path: f.path, Digest: digest, Source: plugins.SourceFile, Program: program}, within)
	if err != nil {
		return "", err
	}
	if said.GetName() != name && f.dropped {
		return "", fmt.Errorf("--describe reports the name %.64q: rename the file to match it", said.GetName())
	}
	if said.GetName() != name {
		return "", fmt.Errorf("--describe reports the name %.64q: the file and directory names must match it", said.GetName())
	}
	kind, ok := plugins.KindOf(said.GetKind())
	if !ok {
		return "", fmt.Errorf("--describe reports kind %s: this host supports %s", strings.ToLower(strings.TrimPrefix(said.GetKind().String(), "KIND_")), plugins.KindWords)
	}
	return kind, nil
}

// describe has a file run with --describe, and returns what it says.
func describe(ctx context.Context, run plugins.Run, file plugins.File, within time.Duration) (*pluginv1.DescribeReply, error) {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	file.Args = []string{"--describe"}
	out, err := run(ctx, file, describeMost)
	var refused *runner.StartError
	words := line.Of(out.LastLine, 450)
	if words != "" {
		words = "; last output: " + words
	}
	switch {
	case errors.As(err, &refused):
		return nil, refused
	case errors.Is(err, context.DeadlineExceeded):
		return nil, fmt.Errorf("--describe timed out after %v%s", within, words)
	case err != nil:
		return nil, fmt.Errorf("--describe failed: %w%s", err, words)
	case out.Exit.Code != 0:
		return nil, fmt.Errorf("--describe exited with %s%s", out.Exit, words)
	}
	reply := findDescription(out.Stdout)
	if reply == nil {
		first, _, _ := strings.Cut(strings.TrimSpace(string(out.Stdout)), "\n")
		if first != "" && !strings.HasPrefix(first, "{") {
			words += fmt.Sprintf("; stdout begins with %.80q, but a plugin may print only to stderr", first)
		}
		return nil, fmt.Errorf("--describe output is not a JSON plugin description%s", words)
	}
	return reply, nil
}

// findDescription returns the description in a file's stdout, or nil. As with the handshake, it
// skips other lines, because libraries print banners and JSON logs there.
func findDescription(stdout []byte) *pluginv1.DescribeReply {
	lenient := protojson.UnmarshalOptions{DiscardUnknown: true}
	reply := new(pluginv1.DescribeReply)
	if lenient.Unmarshal(stdout, reply) == nil {
		return reply
	}
	for rest := stdout; len(rest) > 0; _, rest, _ = bytes.Cut(rest, []byte("\n")) {
		var object json.RawMessage
		if rest[0] != '{' || json.NewDecoder(bytes.NewReader(rest)).Decode(&object) != nil {
			continue
		}
		if lenient.Unmarshal(object, reply) == nil && reply.GetKind() != pluginv1.Kind_KIND_UNSPECIFIED {
			return reply
		}
	}
	return nil
}
