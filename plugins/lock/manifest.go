package lock

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	// KindCommand is the kind of a script or program for the exec plugins.
	KindCommand = "command"
	// AnyPlatform is the platform of a script.
	AnyPlatform = "any"
	// MaxArtifactSize limits an artifact, and the contents of an archive, in bytes.
	MaxArtifactSize = 256 << 20

	maxManifest = 16 << 10
	// signaturePrefix keeps a signature made for another purpose from being valid here.
	signaturePrefix = "dodona plugin manifest v1\n"
)

// ErrUntrusted is wrapped by the error for a valid signature of an unknown key.
var ErrUntrusted = errors.New("is not in plugins.signing_keys_file")

var digestSyntax = regexp.MustCompile(`^sha256:[0-9a-f]{64}$`)

// ValidDigest reports whether text is sha256: followed by 64 lowercase hex digits.
func ValidDigest(text string) bool { return digestSyntax.MatchString(text) }

// SignManifest validates and signs a manifest.
func SignManifest(m *donav1.PluginManifest, key ed25519.PrivateKey) (*donav1.SignedPlugin, error) {
	encoded, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil {
		return nil, err
	}
	p := &donav1.SignedPlugin{Manifest: encoded, PublicKey: key.Public().(ed25519.PublicKey)}
	p.Signature = ed25519.Sign(key, append([]byte(signaturePrefix), encoded...))
	_, err = ParseManifest(p)
	return p, err
}

// VerifyManifest returns the manifest if it is valid and signed by one of keys.
func VerifyManifest(p *donav1.SignedPlugin, keys []ed25519.PublicKey) (*donav1.PluginManifest, error) {
	m, err := ParseManifest(p)
	if err == nil && !slices.ContainsFunc(keys, func(k ed25519.PublicKey) bool { return slices.Equal(k, p.PublicKey) }) {
		return nil, fmt.Errorf("signing key %s %w", KeyID(p.PublicKey), ErrUntrusted)
	}
	return m, err
}

// ParseManifest is VerifyManifest with any key. Use its result only for display and bookkeeping.
func ParseManifest(p *donav1.SignedPlugin) (*donav1.PluginManifest, error) {
	m := new(donav1.PluginManifest)
	switch {
	case len(p.GetSignature()) == 0 || len(p.PublicKey) != ed25519.PublicKeySize:
		return nil, errors.New("the manifest is not signed")
	case len(p.Manifest) > maxManifest:
		return nil, fmt.Errorf("the manifest has %d bytes: the limit is %d", len(p.Manifest), maxManifest)
	case !ed25519.Verify(p.PublicKey, append([]byte(signaturePrefix), p.Manifest...), p.Signature):
		return nil, errors.New("the signature is invalid: the manifest was altered after signing")
	case proto.Unmarshal(p.Manifest, m) != nil || len(m.ProtoReflect().GetUnknown()) > 0:
		return nil, errors.New("the manifest is malformed, or requires a newer version of this program")
	}
	if err := validate(m); err != nil {
		return nil, err
	}
	return m, nil
}

func validate(m *donav1.PluginManifest) error {
	_, semantic := ParseVersion(m.Version)
	switch {
	case m.Kind != KindCommand && !slices.Contains(Kinds, m.Kind):
		return fmt.Errorf("kind %.64q must be one of %s", m.Kind, strings.Join(Kinds, ", "))
	case !ValidName(m.Name):
		return fmt.Errorf("name %.64q must be %s", m.Name, NameRule)
	case !semantic:
		return fmt.Errorf("version %.64q must be a semantic version, such as 1.2.0", m.Version)
	case len(m.Artifacts) == 0:
		return errors.New("the manifest has no artifact")
	case m.Kind == KindCommand && (!filepath.IsLocal(m.Program) || filepath.Base(m.Program) != m.Program):
		return fmt.Errorf("program %.64q must be a file name", m.Program)
	case slices.ContainsFunc(m.Env, func(name string) bool { return name == "" || strings.Contains(name, "=") }):
		return errors.New("env accepts only names; set the values in plugins.KIND.exec.env")
	}
	for _, network := range m.Networks {
		if _, err := netip.ParsePrefix(network); err != nil {
			return fmt.Errorf("network %.64q must be a CIDR range such as 10.0.0.0/8", network)
		}
	}
	for _, a := range m.Artifacts {
		switch {
		case a.Platform != AnyPlatform && !ValidPlatform(a.Platform):
			return fmt.Errorf("platform %.64q must be any or OS_ARCH, such as linux_amd64", a.Platform)
		case ArtifactFor(m, a.Platform) != a:
			return fmt.Errorf("there are several artifacts for the platform %s", a.Platform)
		case !ValidDigest(a.Digest):
			return fmt.Errorf("digest %.80q must be sha256: followed by 64 lowercase hex digits", a.Digest)
		case a.Size <= 0 || a.Size > MaxArtifactSize:
			return fmt.Errorf("the artifact for %s has %d bytes: it must have 1 to %d", a.Platform, a.Size, MaxArtifactSize)
		case a.Url != "" && !strings.HasPrefix(a.Url, "https://"):
			return fmt.Errorf("the URL of the artifact for %s must start with https://", a.Platform)
		}
	}
	return nil
}

// ArtifactFor returns the artifact that runs on a platform, or nil.
func ArtifactFor(m *donav1.PluginManifest, platform string) *donav1.PluginArtifact {
	for _, want := range []string{platform, AnyPlatform} {
		if i := slices.IndexFunc(m.GetArtifacts(), func(a *donav1.PluginArtifact) bool { return a.Platform == want }); i >= 0 {
			return m.Artifacts[i]
		}
	}
	return nil
}
