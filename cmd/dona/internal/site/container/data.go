package container

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path"
	"slices"
	"strconv"
	"strings"
)

// A Mount makes a directory of this machine appear in a version's containers.
type Mount struct {
	Source string `json:"source"`
	Target string `json:"target"`
	Volume bool   `json:"volume,omitempty"` // for a VOLUME of the image, so the user's own mount replaces it
}

// An Owner is a numeric user and group.
type Owner struct{ User, Group int }

// Path resolves a path in an inspected image, which is relative to its working directory.
func (i *Image) Path(name string) string {
	if path.IsAbs(name) {
		return name
	}
	return path.Join("/", i.workingDir, name)
}

// Files reads an image through a container that never starts.
type Files struct {
	engine Engine
	env    []string
	name   string
}

// OpenFiles creates a container of that name. env is the environment of the engine's client.
func OpenFiles(ctx context.Context, env []string, image *Image, name string) (*Files, error) {
	f := &Files{engine: NewEngine(env), env: env, name: name}
	if err := f.engine.Remove(ctx, name); err != nil {
		return nil, err
	}
	_, err := f.engine(ctx, "create", "--name", name, "--pull", "never", "--network", "none", "--entrypoint", "none", image.ID)
	return f, err
}

// Close deletes the container.
func (f *Files) Close(ctx context.Context) error {
	return f.engine.Remove(context.WithoutCancel(ctx), f.name)
}

// Read passes a tar archive of a path to use, unless the image lacks the path. The archive's first
// entry is the path itself, which is not followed if it is a link.
func (f *Files) Read(ctx context.Context, name string, use func(archive io.Reader) error) (found bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, Docker, "cp", f.name+":"+name, "-")
	cmd.Env = f.env
	cmd.Stderr = &stderr
	archive, sink, err := os.Pipe()
	if err != nil {
		return false, err
	}
	cmd.Stdout = sink
	if err := errors.Join(cmd.Start(), sink.Close()); err != nil {
		return false, errors.Join(err, archive.Close())
	}
	useErr := errors.Join(use(archive), archive.Close())
	_ = cmd.Wait() // use may have stopped reading, and otherwise the message has the cause
	switch message := strings.Join(strings.Fields(stderr.String()), " "); {
	case strings.Contains(message, "No such container:path"), strings.Contains(message, "Could not find the file"):
		return false, nil
	case useErr != nil && message != "":
		return false, fmt.Errorf("%w (docker cp: %s)", useErr, message)
	}
	return true, useErr
}

// Stat returns nil if the image lacks a path.
func (f *Files) Stat(ctx context.Context, name string) (header *tar.Header, err error) {
	_, err = f.Read(ctx, name, func(archive io.Reader) (err error) {
		header, err = tar.NewReader(archive).Next()
		return err
	})
	return header, err
}

// Owner returns the user as which the containers of an inspected image start.
func (f *Files) Owner(ctx context.Context, image *Image, spec *Spec) (Owner, error) {
	users := append([]string{image.user}, flagValues(spec.flags, "-u", "--user")...)
	user, group, _ := strings.Cut(users[len(users)-1], ":")
	if user == "" || user == "root" {
		return Owner{}, nil
	}
	account, err := f.lookup(ctx, "/etc/passwd", user)
	if err != nil {
		return Owner{}, err
	}
	groupID := account[3]
	if group != "" {
		entry, err := f.lookup(ctx, "/etc/group", group)
		if err != nil {
			return Owner{}, err
		}
		groupID = entry[2]
	}
	uid, userErr := strconv.Atoi(account[2])
	gid, groupErr := strconv.Atoi(groupID)
	if userErr != nil || groupErr != nil {
		return Owner{}, fmt.Errorf("the image does not define its user %s", users[len(users)-1])
	}
	return Owner{uid, gid}, nil
}

// lookup returns the first four fields for a name or an ID. A key without an entry is its own ID.
func (f *Files) lookup(ctx context.Context, database, key string) ([]string, error) {
	const maxSize = 1 << 20
	var text []byte
	_, err := f.Read(ctx, database, func(archive io.Reader) error {
		file := tar.NewReader(archive)
		_, err := file.Next()
		if err == nil {
			text, err = io.ReadAll(io.LimitReader(file, maxSize))
		}
		return err
	})
	for line := range strings.SplitSeq(string(text), "\n") {
		if fields := strings.Split(line, ":"); len(fields) >= 4 && (fields[0] == key || fields[2] == key) {
			return fields, nil
		}
	}
	return []string{"", "", key, "0"}, err
}

// Mounts reports whether the version's settings mount something on a path.
func (s *Spec) Mounts(target string) bool {
	return slices.Contains(mountTargets(s.flags), path.Clean(target))
}
