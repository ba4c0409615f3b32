// Command program runs any plugin of package badplugins, whose Build function compiles it for
// tests. Its arguments are the behaviour and the plugin's KIND/NAME.
package main

import "github.com/dodona-project/dodona/internal/testing/badplugins"

func main() { badplugins.Main() }
