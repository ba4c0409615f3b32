// Command dist builds the release archives, Linux packages, container image and Helm
// chart. Run it with make dist.
package main

import (
	"crypto/sha256"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	description = "Traffic control plane for service discovery, feature flags, canary rollouts and egress proxies"
	modulePath  = "github.com/dodona-project/dodona"
	deployDir   = "examples/deploy"
	sumsFile    = "SHA256SUMS"
)

var supportedPlatforms = []string{"linux/amd64", "linux/arm64", "darwin/amd64", "darwin/arm64"}

type platform struct{ os, arch string }

func (p platform) String() string { return p.os + "_" + p.arch }

// release is one run's settings. Relative paths start at the root of the checkout.
type release struct {
	version   string    // semantic version, without a leading v
	time      time.Time // of the commit; used for every timestamp
	platforms []platform
	quick     bool
	work      string // programs and other intermediate files
	staging   string // finished artifacts, until all of them exist
}

func main() {
	log.SetFlags(0)
	log.SetPrefix("dist: ")
	root := flag.String("root", "../..", "root of the checkout")
	out := flag.String("out", "dist", "output directory, relative to the root")
	platforms := flag.String("platforms", "", "OS/ARCH list; default "+strings.Join(supportedPlatforms, ","))
	version := flag.String("version", "", "semantic version; default from git")
	quick := flag.Bool("quick", false, "for tests: reuse the objects of a plain go build, and compress less")
	flag.Parse()

	r := &release{quick: *quick}
	err := os.Chdir(*root)
	if err == nil {
		r.platforms, err = parsePlatforms(*platforms)
	}
	if err == nil {
		r.version, r.time, err = resolveVersion(*version)
	}
	if err == nil {
		err = r.write(*out)
	}
	if err != nil {
		log.Fatal(err)
	}
}

func parsePlatforms(list string) (platforms []platform, err error) {
	names := strings.Fields(strings.ReplaceAll(list, ",", " "))
	if len(names) == 0 {
		names = supportedPlatforms
	}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		if !slices.Contains(supportedPlatforms, name) {
			return nil, fmt.Errorf("unsupported platform %q; choose from %s", name, strings.Join(supportedPlatforms, ", "))
		}
		goos, arch, _ := strings.Cut(name, "/")
		platforms = append(platforms, platform{goos, arch})
	}
	return platforms, nil
}

// write builds every artifact, then replaces the previous ones in out.
func (r *release) write(out string) (err error) {
	if r.work, err = filepath.Abs(".cache/dist-build"); err != nil {
		return err
	}
	if err := os.MkdirAll(out, 0o755); err != nil {
		return err
	}
	if r.staging, err = os.MkdirTemp(out, ".partial-"); err != nil {
		return err
	}
	defer os.RemoveAll(r.staging)

	for _, p := range r.platforms {
		log.Printf("building %s for %s/%s", r.version, p.os, p.arch)
		if err := r.build(p, programs); err != nil {
			return err
		}
	}
	if err := r.generateCompletions(); err != nil {
		return err
	}
	var jobs errgroup.Group
	jobs.SetLimit(4) // nfpm holds each package in memory
	var linux []platform
	for _, p := range r.platforms {
		jobs.Go(func() error { return r.writeArchive(p) })
		if p.os == "linux" {
			linux = append(linux, p)
			jobs.Go(func() error { return r.writePackage(p, "deb") })
			jobs.Go(func() error { return r.writePackage(p, "rpm") })
		}
	}
	if len(linux) > 0 {
		jobs.Go(func() error { return r.writeImage(linux) })
		jobs.Go(r.writeChart)
	}
	if err := jobs.Wait(); err != nil {
		return err
	}
	return r.publish(out)
}

// create writes one artifact.
func (r *release) create(name string, write func(io.Writer) error) error {
	f, err := os.Create(filepath.Join(r.staging, name))
	if err != nil {
		return err
	}
	defer f.Close()
	if err := write(f); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return f.Close()
}

// publish moves the artifacts to out and writes their checksums. It deletes only the
// files that the previous checksums list.
func (r *release) publish(out string) error {
	artifacts, err := os.ReadDir(r.staging)
	if err != nil {
		return err
	}
	previous, _ := os.ReadFile(filepath.Join(out, sumsFile)) // absent on the first run
	for line := range strings.Lines(string(previous)) {
		if _, name, ok := strings.Cut(strings.TrimSpace(line), "  "); ok {
			_ = os.Remove(filepath.Join(out, filepath.Base(name)))
		}
	}
	var sums []byte
	for _, a := range artifacts {
		name := filepath.Join(out, a.Name())
		if err := os.Rename(filepath.Join(r.staging, a.Name()), name); err != nil {
			return err
		}
		data, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		sums = fmt.Appendf(sums, "%x  %s\n", sha256.Sum256(data), a.Name())
		fmt.Printf("%6.1f MB  %s\n", float64(len(data))/1e6, name)
	}
	return os.WriteFile(filepath.Join(out, sumsFile), sums, 0o644)
}
