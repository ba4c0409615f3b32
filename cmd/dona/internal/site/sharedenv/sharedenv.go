// Package sharedenv detects mistakes with the settings files of the dona-run@.service template:
// a change of /etc/dona/SERVICE.env, which a rollback does not undo, and a variable of
// SERVICE@VARIANT.env that the next version loses. It sees only this machine's files.
package sharedenv

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path"
	"strings"
)

// Warning returns advice if this machine runs another version of the service that started before
// a shared file last changed. Otherwise it returns "".
func Warning(service, rolledBack string) string {
	return warning(os.DirFS("/"), service, rolledBack)
}

func warning(root fs.FS, service, rolledBack string) string {
	generated := "etc/systemd/system/" + service + "@.service.d/05-setup-flags.conf" // by dona setup
	return cmp.Or(warningAbout(root, "etc/dona/"+service+".env", service, rolledBack), warningAbout(root, generated, service, rolledBack))
}

func warningAbout(root fs.FS, shared, service, rolledBack string) string {
	file, err := fs.Stat(root, shared)
	if err != nil {
		return ""
	}
	// systemd creates a unit's runtime directory at each start, and removes it at each exit.
	directories, err := fs.Glob(root, "run/"+service+"@*")
	if err != nil {
		return ""
	}
	var outdated []string
	for _, directory := range directories {
		unit := path.Base(directory)
		started, err := fs.Stat(root, directory)
		if err != nil || unit == service+"@"+rolledBack {
			continue
		}
		if file.ModTime().After(started.ModTime()) {
			outdated = append(outdated, unit)
		}
	}
	if len(outdated) == 0 {
		return ""
	}
	return fmt.Sprintf("/%s changed after %s started, and a rollback does not undo that. If the change caused the rollback, "+
		"revert it now, because every version reads the file at its next start. Try new settings in /etc/dona/%s@VARIANT.env",
		shared, strings.Join(outdated, " and "), service)
}
