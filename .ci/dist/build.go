package main

import (
	"cmp"
	"fmt"
	"go/build"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
)

// programs are directories under cmd. The first four go into archives and packages; the
// Kubernetes controller is only in the image.
var (
	programs         = []string{"dona", "dona-host", "proxy-gateway", "proxy-checker", "dona-kube"}
	packagedPrograms = programs[:4]
)

var native = platform{runtime.GOOS, runtime.GOARCH}

// completions maps each shell to the file name under which it looks for a script.
var completions = map[string]string{"bash": "dona", "zsh": "_dona", "fish": "dona.fish"}

func (r *release) binary(p platform, program string) string {
	return filepath.Join(r.work, p.String(), program)
}

func (r *release) completion(shell string) string {
	return filepath.Join(r.work, "completion."+shell)
}

func (r *release) build(p platform, names []string) error {
	env := append(os.Environ(), "GOOS="+p.os, "GOARCH="+p.arch)
	ldflags := "-ldflags=-s -w -X " + modulePath + "/internal/process/buildinfo.version=v" + r.version
	args := []string{"build"}
	if !r.quick {
		env = append(env, "CGO_ENABLED=0")
		args = append(args, "-trimpath", "-gcflags=all=-dwarf=false") // -w would discard it
	} else if p == native && p.os == "linux" && build.Default.CgoEnabled {
		// The image has no C library, and disabling cgo would recompile most packages.
		ldflags += " -linkmode=external -extldflags=-static"
	}
	for _, name := range names {
		if p.os != "linux" && !slices.Contains(packagedPrograms, name) {
			continue
		}
		cmd := exec.Command(cmp.Or(os.Getenv("GO"), "go"), append(args, ldflags, "-o", r.binary(p, name))...)
		cmd.Dir, cmd.Env = filepath.Join("cmd", name), env
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("build %s for %s: %w\n%s", name, p, err, out)
		}
	}
	return nil
}

func (r *release) generateCompletions() error {
	if !slices.Contains(r.platforms, native) {
		if err := r.build(native, []string{"dona"}); err != nil {
			return err
		}
	}
	for shell := range completions {
		script, err := exec.Command(r.binary(native, "dona"), "completion", shell).Output()
		if err != nil {
			return fmt.Errorf("dona completion %s: %w", shell, err)
		}
		if err := os.WriteFile(r.completion(shell), script, 0o644); err != nil {
			return err
		}
	}
	return nil
}
