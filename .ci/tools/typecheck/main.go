// Command typecheck type-checks packages for another platform without compiling their
// dependencies. CI runs it.
//
// Usage: typecheck DIR GOOS GOARCH PATTERN...
package main

import (
	"log"
	"os"

	"golang.org/x/tools/go/packages"
)

func main() {
	if len(os.Args) < 5 {
		log.Fatal("usage: typecheck DIR GOOS GOARCH PATTERN...")
	}
	env := append(os.Environ(), "GOOS="+os.Args[2], "GOARCH="+os.Args[3], "CGO_ENABLED=0")
	loaded, err := packages.Load(&packages.Config{Dir: os.Args[1], Env: env, Mode: packages.LoadAllSyntax}, os.Args[4:]...)
	if err != nil {
		log.Fatal(err)
	}
	if packages.PrintErrors(loaded) > 0 {
		os.Exit(1)
	}
}
