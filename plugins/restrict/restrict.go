// Package restrict starts a program that cannot read the host's keys and data, where the kernel has
// Landlock. In restricted mode, the program also gets no new privileges, a lower priority, resource
// limits and minimal file system access. Restrictions must be applied between fork and exec, so
// package runner and the exec built-ins start the host's own executable with [Arg].
// That process restricts itself while this package is initialized, and executes the program.
//
// This contains faulty or compromised programs. It does not restrict network access, or
// protect against others who can act as the host's user.
package restrict

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"syscall"
)

// Arg is the hidden first argument with which a program restricts itself and becomes
// another.
const Arg = "__dona-restrict"

// Refused is the exit code of a process that could not become the program and never
// will, after a line on stderr that says why.
const Refused = 126

// Nice is how much lower than the host's the priority is.
const Nice = 10

// Rules are what a program may do, and how it is started.
type Rules struct {
	Parent int    `json:"parent"`           // process id of the host: without it the program is not started; 0 = any
	Path   string `json:"path"`             // to execute
	Image  int    `json:"image,omitempty"`  // descriptor that Path leads to in the host, 0 = none; here it is ImageFD
	Report int    `json:"report,omitempty"` // descriptor that gets the error in place of stderr; Start sets it
	Hidden Hidden `json:"hidden"`

	// Restricted selects restricted mode, which the other fields configure.
	Restricted bool `json:"restricted,omitempty"`

	Write        []string `json:"write,omitempty"`         // folders in which everything is allowed but to run what is there
	Run          []string `json:"run,omitempty"`           // folders in which files are read and run
	Read         []string `json:"read,omitempty"`          // readable files and directories; missing ones are skipped
	Files        uint64   `json:"files,omitempty"`         // most open descriptors; 0 = as the host
	AddressSpace uint64   `json:"address_space,omitempty"` // most bytes that are mapped; 0 = as the host
}

// ImageFD is where the process expects the image's descriptor.
const ImageFD = 4

// Args are the arguments of a process that becomes a program with the arguments
// argv, its own name first.
func (r Rules) Args(argv []string) []string {
	text, err := json.Marshal(r)
	if err != nil { // numbers and strings always marshal
		panic("restrict: " + err.Error())
	}
	return append([]string{argv[0], Arg, string(text)}, argv...)
}

// Waiting for main would initialize all of the host's packages for each run of a script.
func init() {
	if len(os.Args) > 1 && os.Args[1] == Arg {
		execute()
	}
}

// execute is the process: it never returns.
func execute() {
	var r Rules
	err := r.parse(os.Args[2:])
	if err == nil {
		err = r.become(os.Args[3:], os.Environ())
	}
	if r.Report != 0 {
		_, _ = syscall.Write(r.Report, []byte(reportText(err))) // the exit code remains
		os.Exit(Refused)
	}
	fmt.Fprintf(os.Stderr, "cannot apply plugin restrictions: %v\n", err)
	for _, passing := range []error{syscall.ENOMEM, syscall.EAGAIN, syscall.ETXTBSY} {
		if errors.Is(err, passing) {
			os.Exit(1)
		}
	}
	os.Exit(Refused)
}

func (r *Rules) parse(args []string) error {
	if len(args) < 2 {
		return fmt.Errorf("%s is an internal argument of the host", Arg)
	}
	if err := json.Unmarshal([]byte(args[0]), r); err != nil {
		return fmt.Errorf("the rules are not JSON: %w", err)
	}
	return nil
}
