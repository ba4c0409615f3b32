package rules

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/store/datadir"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// The file is a sequence of entries, followed by zeros. An entry has its length (4 bytes,
// big-endian), its CRC-32 (4) and a RuleCopy. A change overwrites zeros, so its cost does not depend
// on the number of rules, and it needs no free space on the disk.
const (
	fileName  = "rules.cache"
	headerLen = 8
	padding   = 128 << 10 // the file is rewritten once half of it is used

	currentSaved = 30 * time.Second // how often the time alone is worth a write
	hostKept     = 24 * time.Hour   // after another host was last seen

	// notePrefix begins the keys of what a copy records about itself. The store has no such keys.
	notePrefix    = prefix + "note/"
	incompleteKey = notePrefix + "incomplete"
)

// A Copy is one host's copy of the rules. It is safe for concurrent use.
type Copy struct {
	file string

	mu        sync.Mutex
	sets      map[string][]*Rule // by key
	unsaved   map[string]bool
	currentMS int64
	hosts     map[string]int64

	saving    sync.Mutex
	end, size int64 // of the valid entries, and of the file
	savedMS   int64
}

// OpenCopy reads the copy in a data directory, and writes nothing. Of a corrupt file, it keeps
// the entries before the corruption, which are an earlier copy. It then counts as incomplete until
// it is next current.
func OpenCopy(dataDir string, log hclog.Logger) *Copy {
	c := &Copy{file: filepath.Join(dataDir, fileName), sets: map[string][]*Rule{}, unsaved: map[string]bool{}, hosts: map[string]int64{}}
	data, err := os.ReadFile(c.file)
	if err == nil {
		c.size = int64(len(data))
		err = c.decode(data)
	}
	clear(c.unsaved)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Warn("cannot read all of the copy of the rules; completing it from the store", "file", c.file, "error", err)
		c.size = 0 // the next save rewrites the file
		c.setNote(incompleteKey, []byte{1})
	}
	return c
}

var errCorrupt = errors.New("the file is truncated or corrupt")

func (c *Copy) decode(data []byte) error {
	for len(data) >= headerLen && binary.BigEndian.Uint64(data) != 0 {
		length, sum, rest := int64(binary.BigEndian.Uint32(data)), binary.BigEndian.Uint32(data[4:]), data[headerLen:]
		if length > int64(len(rest)) || crc32.ChecksumIEEE(rest[:length]) != sum {
			return errCorrupt
		}
		var entry statev1.RuleCopy
		if err := proto.Unmarshal(rest[:length], &entry); err != nil {
			return err
		}
		for _, set := range entry.Sets {
			c.Add(set.Key, set.Rules)
		}
		c.currentMS, c.hosts, data = entry.CurrentMs, map[string]int64{}, rest[length:]
		maps.Copy(c.hosts, entry.Hosts)
		c.end += headerLen + length
	}
	if len(data) < headerLen || slices.Max(data) != 0 {
		return errCorrupt
	}
	return nil
}

func (c *Copy) note(key string) []byte { return find(c.rules(key), "").GetValue() }

func (c *Copy) setNote(key string, value []byte) {
	latest := find(c.rules(key), "").GetChangedMs()
	c.Add(key, []*Rule{newRule("", value, max(time.Now().UnixMilli(), latest+1))})
}

func (c *Copy) incomplete() bool { return len(c.note(incompleteKey)) > 0 }

// Add keeps those of a record's rules that are at least as new as the copy's.
func (c *Copy) Add(key string, rules []*Rule) {
	c.mu.Lock()
	defer c.mu.Unlock()
	rules = newest(rules, c.sets[key])
	switch {
	case len(rules) == 0:
		delete(c.sets, key)
	case !equal(rules, c.sets[key]):
		c.sets[key], c.unsaved[key] = rules, true
	}
}

// Below returns the rules of the records whose key has a prefix.
func (c *Copy) Below(prefix string) (rules []*Rule) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for key, set := range c.sets {
		if strings.HasPrefix(key, prefix) {
			rules = append(rules, set...)
		}
	}
	return rules
}

func (c *Copy) rules(key string) []*Rule {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.sets[key]
}

func (c *Copy) scores() map[string]uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	scores := make(map[string]uint64, len(c.sets))
	for key, rules := range c.sets {
		scores[key] = score(rules)
	}
	return scores
}

// current returns when the copy last had every rule, or 0 if it never had, and the other hosts
// at that time.
func (c *Copy) current() (ms int64, hosts []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.currentMS, slices.Sorted(maps.Keys(c.hosts))
}

// setCurrent reports whether one of the hosts is new.
func (c *Copy) setCurrent(hosts []string) (added bool) {
	if c.incomplete() {
		c.setNote(incompleteKey, nil)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.currentMS = time.Now().UnixMilli()
	for _, host := range hosts {
		added = added || c.hosts[host] == 0
		c.hosts[host] = c.currentMS
	}
	maps.DeleteFunc(c.hosts, func(_ string, seenMS int64) bool { return c.currentMS-seenMS > hostKept.Milliseconds() })
	return added
}

// save returns once every rule that was added before is on disk. Unless force is set, it skips a
// write that would only advance the time a little. It reports no error if no rule is at risk.
func (c *Copy) save(force bool) error {
	c.saving.Lock()
	defer c.saving.Unlock()
	c.mu.Lock()
	keys := slices.Collect(maps.Keys(c.unsaved))
	due := force || c.currentMS-c.savedMS >= currentSaved.Milliseconds()
	clear(c.unsaved)
	c.mu.Unlock()
	if len(keys) == 0 && !due {
		return nil
	}
	err := c.append(keys)
	if err != nil || c.size-c.end < padding/2 {
		if c.rewrite() == nil {
			return nil
		}
	}
	if err == nil || len(keys) == 0 {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, key := range keys {
		c.unsaved[key] = true
	}
	return err
}

func (c *Copy) append(keys []string) error {
	data, currentMS, err := c.encode(keys)
	if err != nil {
		return err
	}
	f, err := os.OpenFile(c.file, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	// The zeros end the entries, even if a torn one was here before.
	_, err = f.WriteAt(append(data, make([]byte, headerLen)...), c.end)
	if err == nil && len(keys) > 0 {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err == nil {
		c.end, c.savedMS = c.end+int64(len(data)), currentMS
	}
	return err
}

func (c *Copy) rewrite() error {
	data, currentMS, err := c.encode(slices.Collect(maps.Keys(c.scores())))
	if err == nil {
		err = datadir.WriteFile(c.file, append(data, make([]byte, padding)...))
	}
	if err == nil {
		c.end, c.size, c.savedMS = int64(len(data)), int64(len(data))+padding, currentMS
	}
	return err
}

func (c *Copy) encode(keys []string) (data []byte, currentMS int64, err error) {
	c.mu.Lock()
	entry := &statev1.RuleCopy{CurrentMs: c.currentMS, Hosts: maps.Clone(c.hosts)}
	for _, key := range keys {
		entry.Sets = append(entry.Sets, &statev1.RuleSet{Key: key, Rules: c.sets[key]})
	}
	c.mu.Unlock()
	body, err := proto.Marshal(entry)
	if err != nil || len(body) == 0 { // an empty entry would end the file
		return nil, 0, err
	}
	data = binary.BigEndian.AppendUint32(data, uint32(len(body)))
	data = binary.BigEndian.AppendUint32(data, crc32.ChecksumIEEE(body))
	return append(data, body...), entry.CurrentMs, nil
}
