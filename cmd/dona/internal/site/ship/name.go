package ship

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/cmd/dona/internal/site/filetree"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const nameLength = 12

// A History is what the host knows about a site's versions.
type History struct {
	Stable string // empty before the first release
	Status func(name string) (*donav1.VariantStatus, error)
}

// A Standing is what starting a version would lead to.
type Standing int

// The standings.
const (
	Unknown  Standing = iota // it has never run, and would get a rollout
	Pending                  // it has or awaits its rollout
	Serving                  // it has traffic
	Rejected                 // it is quarantined or was aborted, and would exit
	Replaced                 // it would get no rollout
)

// Standing classifies the status of a version.
func (h History) Standing(v *donav1.VariantStatus) Standing {
	switch state := v.GetState(); {
	case state == donav1.VariantStatus_STATE_UNKNOWN:
		return Unknown
	case state == donav1.VariantStatus_STATE_SERVING, v.GetVariant() == h.Stable:
		return Serving
	case Withdrawn(v):
		return Replaced
	case state == donav1.VariantStatus_STATE_QUARANTINED, v.GetOutcome() == donav1.VariantStatus_OUTCOME_ABORTED:
		return Rejected
	case state == donav1.VariantStatus_STATE_RETIRED:
		return Replaced
	case v.GetOutcome() == donav1.VariantStatus_OUTCOME_UNSPECIFIED, FailedAsFirst(v):
		return Pending
	}
	return Replaced
}

// WithdrawalReason starts the reason with which a later command aborts a rollout.
const WithdrawalReason = "a later dona ship requested "

// Withdrawn reports whether a version's rollout was aborted only because of a later command, which is
// no verdict on it.
func Withdrawn(v *donav1.VariantStatus) bool {
	return v.GetCause() == donav1.VariantStatus_CAUSE_WITHDRAWN
}

// FailedAsFirst reports whether a version crashed while its service had no other. The host does
// not quarantine it then.
func FailedAsFirst(v *donav1.VariantStatus) bool {
	return v.GetCause() == donav1.VariantStatus_CAUSE_CRASHED_AT_STARTUP
}

// ChooseName checks the name that the user has chosen, or derives one if that is empty. The
// standing is never Replaced.
func (d *Draft) ChooseName(ctx context.Context, chosen string, h History) (string, Standing, error) {
	if chosen != "" {
		standing, err := d.checkChosenName(ctx, chosen, h)
		return chosen, standing, err
	}
	fingerprint, err := d.fingerprint()
	if err != nil {
		return "", 0, err
	}
	base := fingerprint[:nameLength]
	if isStable, err := d.equalsStable(ctx, base, h); err != nil {
		return "", 0, err
	} else if isStable {
		suffix, err := d.editsSuffix(ctx, h.Stable)
		if suffix == "" {
			return h.Stable, Serving, err
		}
		base += suffix
	}
	for attempt := 1; ; attempt++ {
		name := base
		if attempt > 1 {
			name += fmt.Sprint("-", attempt)
		}
		status, err := h.Status(name)
		if err != nil {
			return "", 0, err
		}
		standing := h.Standing(status)
		if standing == Replaced {
			continue
		}
		conflict, err := d.conflict(ctx, name)
		if err != nil || conflict == "" || standing == Rejected {
			return name, standing, err
		}
		d.site.warnf("%s, so this version gets another name", conflict)
	}
}

// equalsStable ignores a stable version with a chosen name, unless the draft only applies edits.
func (d *Draft) equalsStable(ctx context.Context, base string, h History) (bool, error) {
	isCandidate := d.AppliesEdits || strings.HasPrefix(h.Stable, base)
	if !isCandidate || h.Stable == "" || !exists(d.site.recordFile(h.Stable)) {
		return false, nil
	}
	conflict, err := d.conflict(ctx, h.Stable)
	return conflict == "", err
}

// editsSuffix identifies the shared settings that the draft applies, or is empty if there are none.
// Repeating a command thus continues its release, and correcting a rejected edit starts another.
func (d *Draft) editsSuffix(ctx context.Context, stable string) (string, error) {
	const length = 6
	if !d.AppliesEdits {
		return "", nil
	}
	if edits, err := d.site.PendingEdits(ctx, stable); len(edits) == 0 {
		return "", err
	}
	shared, err := d.site.environment(ctx, sample)
	if err != nil {
		return "", err
	}
	hash, err := d.site.hash("edits", shared)
	if err != nil {
		return "", err
	}
	return "-" + hash[:length], nil
}

func (d *Draft) checkChosenName(ctx context.Context, name string, h History) (Standing, error) {
	const advice = "choose another --variant"
	s := d.site
	conflict, err := d.conflict(ctx, name)
	if err != nil {
		return 0, err
	}
	if conflict != "" {
		return 0, fmt.Errorf("%s; %s", conflict, advice)
	}
	status, err := h.Status(name)
	if err != nil {
		return 0, err
	}
	standing := h.Standing(status)
	switch {
	case standing == Replaced && Withdrawn(status):
		return 0, fmt.Errorf("the rollout of %s was aborted by a later command; %s", name, advice)
	case standing == Replaced:
		return 0, fmt.Errorf("%s has been replaced; %s, or return to it with: dona ship %s --back=%[1]s", name, advice, s.Service)
	case standing == Serving && !s.Joined() && !exists(s.recordFile(name)):
		return 0, fmt.Errorf("%s already serves, and its content is unknown; %s", name, advice)
	}
	return standing, nil
}

// conflict explains why a name means something other than the draft on this machine, or returns "".
func (d *Draft) conflict(ctx context.Context, name string) (string, error) {
	s := d.site
	r, err := s.readRecord(name)
	if err != nil {
		return "", err
	}
	if r == nil {
		for _, file := range []string{s.Dir(name), s.OwnFile(name)} {
			if exists(file) {
				return file + " exists, and dona ship did not install it", nil
			}
		}
		return "", nil
	}
	if fingerprint, err := d.fingerprint(); fingerprint != r.Fingerprint {
		return name + " already exists with other content or settings", err
	}
	if !exists(s.Dir(name)) { // its installation was interrupted
		return "", nil
	}
	if own, err := readOptional(s.OwnFile(name)); err != nil || !maps.Equal(values(own), values(d.settings)) {
		return s.OwnFile(name) + " has changed since it was installed", err
	}
	if digest, err := filetree.Digest(ctx, s.Dir(name)); err != nil || digest != r.Files {
		return s.Dir(name) + " has changed since it was installed", ctx.Err()
	}
	return "", nil
}

// fingerprint identifies the draft's content and settings.
func (d *Draft) fingerprint() (string, error) {
	content := d.Tree.Digest // it includes the links to persistent data
	if d.Image != nil {
		content = d.Image.ID
		for _, m := range d.Image.Mounts {
			content += "\x00" + m.Source + "\x00" + m.Target
		}
	}
	return d.site.hash(content, values(d.settings))
}

// hash has a key, so that a version's name cannot be used to guess a secret.
func (s *Site) hash(content string, variables map[string]string) (string, error) {
	key, err := s.key()
	if err != nil {
		return "", err
	}
	mac := hmac.New(sha256.New, []byte(key))
	fmt.Fprintln(mac, content)
	for _, name := range slices.Sorted(maps.Keys(variables)) {
		fmt.Fprintf(mac, "%s=%s\x00", name, variables[name])
	}
	return hex.EncodeToString(mac.Sum(nil)), nil
}

func (s *Site) key() (string, error) {
	name := filepath.Join(s.stateDir(), "key")
	key, err := readOptional(name)
	if err != nil || key != "" {
		return key, err
	}
	key = rand.Text()
	return key, writePrivate(name, []byte(key))
}
