package main

import (
	"cmp"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/goreleaser/nfpm/v2"
	_ "github.com/goreleaser/nfpm/v2/deb"
	"github.com/goreleaser/nfpm/v2/files"
	_ "github.com/goreleaser/nfpm/v2/rpm"
)

// writePackage writes a deb or rpm. The package owns nothing under /var/lib, so removing
// it cannot delete data.
func (r *release) writePackage(p platform, format string) error {
	contents, err := r.packageContents(p, format)
	if err != nil {
		return err
	}
	const scripts = ".ci/dist/scripts/"
	info := nfpm.WithDefaults(&nfpm.Info{
		Name: "dodona", Version: r.version, Arch: p.arch, Section: "net", MTime: r.time,
		Description: description, Homepage: "https://" + modulePath,
		Maintainer: cmp.Or(os.Getenv("MAINTAINER"), "The Dodona project"),
		Overridables: nfpm.Overridables{
			Contents:   contents,
			Depends:    []string{map[string]string{"deb": "passwd", "rpm": "/usr/sbin/useradd"}[format]},
			Recommends: []string{"ca-certificates"},
			Scripts:    nfpm.Scripts{PostInstall: scripts + "postinstall", PreRemove: scripts + "preremove", PostRemove: scripts + "postremove"},
			RPM:        nfpm.RPM{BuildHost: "localhost", Compression: fmt.Sprint("gzip:", r.gzipLevel())},
		},
	})
	if r.quick {
		info.Deb.Compression = "none"
	}
	packager, err := nfpm.Get(format)
	if err != nil {
		return err
	}
	return r.create(packager.ConventionalFileName(info), func(w io.Writer) error { return packager.Package(info, w) })
}

func (r *release) packageContents(p platform, format string) (contents files.Contents, err error) {
	add := func(name, source, kind string, mode fs.FileMode) {
		contents = append(contents, &files.Content{Destination: name, Source: source, Type: kind, FileInfo: &files.ContentFileInfo{Mode: mode, MTime: r.time}})
	}
	for _, name := range packagedPrograms {
		add("/usr/bin/"+name, r.binary(p, name), files.TypeFile, 0o755)
	}
	shellDirs := map[string]string{"bash": "bash-completion/completions", "fish": "fish/vendor_completions.d", "zsh": "zsh/vendor-completions"}
	if format == "rpm" {
		shellDirs["zsh"] = "zsh/site-functions"
	}
	for shell, name := range completions {
		add(path.Join("/usr/share", shellDirs[shell], name), r.completion(shell), files.TypeFile, 0o644)
	}
	add("/usr/lib/systemd/system/", deployDir+"/systemd/*.service", files.TypeFile, 0o644)
	add("/usr/lib/systemd/system/", deployDir+"/systemd/dona-browser.socket", files.TypeFile, 0o644)
	add("/etc/dona", "", files.TypeDir, 0o755)
	add("/etc/dona/", deployDir+"/systemd/*.env", files.TypeConfigNoReplace, 0o644)

	manual, dirs := tree{}, map[string]bool{}
	if err := manual.addManual("/usr/share/doc/dodona"); err != nil {
		return nil, err
	}
	for name, e := range manual {
		// rpm removes only the directories that it owns.
		for dir := path.Dir(name); dir != "/usr/share/doc" && !dirs[dir]; dir = path.Dir(dir) {
			dirs[dir] = true
			add(dir, "", files.TypeDir, 0o755)
		}
		if e.source == "" { // nfpm reads only files
			e.source = filepath.Join(r.work, format+"-"+p.arch+strings.ReplaceAll(name, "/", "-"))
			if err := os.WriteFile(e.source, e.data, 0o600); err != nil {
				return nil, err
			}
		}
		add(name, e.source, files.TypeFile, fs.FileMode(cmp.Or(e.mode, 0o644)))
	}
	return contents, nil
}
