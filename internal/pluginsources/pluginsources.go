// Package pluginsources passes the sources that the module's root package embeds to dona plugin
// new. The root package is public, so it cannot export them without making them a permanent API.
package pluginsources

import "io/fs"

// FS has the files under their paths in the repository. It is nil unless the program imports the
// root package.
var FS fs.FS
