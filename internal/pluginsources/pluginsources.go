// Package pluginsources passes the sources that the module's root package embeds to dona plugin
// new, so that the root package exports nothing.
package pluginsources

import "io/fs"

// FS has the files under their paths in the repository. It is nil unless the program imports the
// root package.
var FS fs.FS
