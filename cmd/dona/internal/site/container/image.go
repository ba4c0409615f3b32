package container

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"
)

// imageFile is the only file in the directory of a version that is an image.
const imageFile = "dona-image.json"

// An Image is the content of a version, whatever becomes of the tag that it was shipped under.
type Image struct {
	ID     string   `json:"id"`
	Digest string   `json:"digest,omitempty"` // REPOSITORY@sha256:…; empty if it is in no registry
	Ports  []string `json:"ports,omitempty"`  // the TCP ports of EXPOSE
	Mounts []Mount  `json:"mounts,omitempty"` // the persistent paths

	architecture string
	created      time.Time
	user         string
	workingDir   string
	digests      []string
	tags         []string
	volumes      []string // the paths of VOLUME
}

// ReadImage returns the image of a version's directory, or nil if the version is not an image.
func ReadImage(dir string) (*Image, error) {
	name := filepath.Join(dir, imageFile)
	data, err := os.ReadFile(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var image Image
	if json.Unmarshal(data, &image) != nil || !strings.HasPrefix(image.ID, "sha256:") {
		return nil, fmt.Errorf("%s is corrupt; ship the image again", name)
	}
	return &image, nil
}

// Write records the image in a version's directory.
func (i *Image) Write(dir string) error {
	data, err := json.MarshalIndent(i, "", "  ")
	if err != nil {
		return err
	}
	name := filepath.Join(dir, imageFile)
	if err := os.WriteFile(name, append(data, '\n'), 0o644); err != nil {
		return err
	}
	return os.Chmod(name, 0o644) // whatever the umask is
}

// PlatformWarning returns a warning if an inspected image requires emulation, and otherwise "".
func (i *Image) PlatformWarning() string {
	if i.architecture == "" || i.architecture == runtime.GOARCH {
		return ""
	}
	return fmt.Sprintf("the image is for %s; unless this machine emulates that, build it with --platform linux/%s", i.architecture, runtime.GOARCH)
}

const tagPrefix = "dona/"

// Tag returns the tag that keeps a version's image in the engine.
func Tag(service, variant string) string { return tagPrefix + service + ":" + variant }

// Inspect returns a local image, or nil if the engine does not have it.
func (e Engine) Inspect(ctx context.Context, reference string) (*Image, error) {
	out, err := e(ctx, "image", "inspect", "--format", "{{json .}}", "--", reference)
	if isMissing(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var found struct {
		ID, Architecture, Created string
		RepoTags, RepoDigests     []string
		Config                    struct {
			User, WorkingDir      string
			ExposedPorts, Volumes map[string]struct{}
		}
	}
	if err := json.Unmarshal([]byte(out), &found); err != nil {
		return nil, fmt.Errorf("docker image inspect: %w", err)
	}
	image := &Image{
		ID: found.ID, architecture: found.Architecture, tags: found.RepoTags, digests: found.RepoDigests,
		user: found.Config.User, workingDir: found.Config.WorkingDir,
	}
	image.created, _ = time.Parse(time.RFC3339, found.Created) // a reproducible build may have no time
	for exposed := range found.Config.ExposedPorts {
		if port, protocol, _ := strings.Cut(exposed, "/"); protocol == "tcp" || protocol == "" {
			image.Ports = append(image.Ports, port)
		}
	}
	slices.Sort(image.Ports)
	image.volumes = slices.Sorted(maps.Keys(found.Config.Volumes))
	return image, nil
}

// RecordSource sets the digest by which an inspected image can be pulled again, if there is one.
//
// With the containerd store, every tag has a digest that equals the image's ID, even if no registry
// has the image. Such a digest counts only for a repository that was pulled or names its registry.
func (i *Image) RecordSource(reference string, pulled bool) {
	shipped := repository(reference)
	i.Digest = ""
	for _, digest := range i.digests {
		isFromRegistry := !strings.HasSuffix(digest, "@"+i.ID)
		isAvailable := isFromRegistry || pulled || namesRegistry(shipped)
		if repository(digest) == shipped && isAvailable {
			i.Digest = digest
			return
		}
		if isFromRegistry && !pulled && i.Digest == "" {
			i.Digest = digest
		}
	}
}

// repository returns a reference without its tag and digest, in the short form that the engine prints.
func repository(reference string) string {
	name, _, _ := strings.Cut(reference, "@")
	if colon := strings.LastIndex(name, ":"); colon > strings.LastIndex(name, "/") {
		name = name[:colon]
	}
	for _, prefix := range []string{"index.docker.io/", "docker.io/", "library/"} {
		name = strings.TrimPrefix(name, prefix)
	}
	return name
}

func namesRegistry(repository string) bool {
	first, _, hasPath := strings.Cut(repository, "/")
	return hasPath && (strings.ContainsAny(first, ".:") || first == "localhost")
}

// Replaces reports whether a pulled image has taken its tag from one that was built on this machine,
// or that is newer. local may be nil.
func (i *Image) Replaces(local *Image) bool {
	isOther := local != nil && local.ID != i.ID
	return isOther && (len(local.digests) == 0 || local.created.After(i.created))
}

// Pull downloads an image.
func (e Engine) Pull(ctx context.Context, reference string) error {
	_, err := e(ctx, "pull", "--quiet", "--", reference)
	return err
}

// Restore pulls an image by its digest if the engine no longer has it.
func (e Engine) Restore(ctx context.Context, image *Image) error {
	if local, err := e.Inspect(ctx, image.ID); err != nil || local != nil {
		return err
	}
	// Version 0.7.0 could record the digest of its own tag, which would name a stranger's repository.
	if image.Digest == "" || strings.HasPrefix(image.Digest, tagPrefix) {
		return fmt.Errorf("the image %s was deleted, and came from no registry; load it again", image.ID)
	}
	return e.Pull(ctx, image.Digest)
}

// Keep tags an image, so that docker image prune leaves it alone.
func (e Engine) Keep(ctx context.Context, image *Image, tag string) error {
	_, err := e(ctx, "tag", image.ID, tag)
	return err
}

// Release removes a tag if it still names the image with that ID. It deletes the image if that was
// its last tag. The engine rejects the deletion of an image that a container uses.
func (e Engine) Release(ctx context.Context, id, tag string) error {
	image, err := e.Inspect(ctx, tag)
	if image == nil || image.ID != id {
		return err
	}
	if _, err := e(ctx, "rmi", "--", tag); err != nil && !isMissing(err) { // another site may have shipped it too
		return err
	}
	// The digest from a registry keeps an image without tags.
	image, err = e.Inspect(ctx, id)
	if image != nil && len(image.tags) == 0 {
		_, err = e(ctx, "rmi", id)
	}
	return err
}
