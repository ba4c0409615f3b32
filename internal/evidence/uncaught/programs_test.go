package uncaught

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// Each program fails in a function that is called FUNCTION, with a message of several lines from SECRET.
var programs = []struct{ command, file, source, want string }{
	{"python3", "shop.py", `
import json, os
def FUNCTION():
    try:
        json.loads(os.environ["SECRET"])
    except ValueError as cause:
        raise KeyError(os.environ["SECRET"]) from cause
FUNCTION()`, "KeyError at shop.py:7 in total"},
	{"python3", "group.py", `
import os
def FUNCTION():
    raise OSError(os.environ["SECRET"])
try:
    FUNCTION()
except OSError as cause:
    raise ExceptionGroup("in a task", [cause])`, "OSError at group.py:4 in total"},
	{"node", "shop.js", `
function FUNCTION() { [1].map(() => null)[0][process.env.SECRET] }
setTimeout(() => FUNCTION())`, "TypeError at shop.js:2 in total"},
	{"node", "shop.mjs", `
import { readFileSync } from 'node:fs'
async function FUNCTION() { await 1; readFileSync(process.env.SECRET) }
console.trace('no error')
await FUNCTION()`, "Error at shop.mjs:3 in total"},
	{"node", "named.js", `
class OutOfStock extends Error { name = 'OutOfStock' }
function FUNCTION() { throw new OutOfStock('planted') }
FUNCTION()`, "OutOfStock at named.js:3 in total"},
	{"node", "lowercase.js", `
class Rejected extends Error { name = 'error' }
function FUNCTION() { throw new Rejected(process.env.SECRET) }
try { FUNCTION() } catch (e) { console.error(e.stack) }`, "Error at lowercase.js:3 in total"},
	{"php -d log_errors=1 -d display_errors=0", "shop.php", `<?php
namespace App\notes;
class Cart { function FUNCTION($password) { throw new \LogicException($password); } }
(new Cart)->FUNCTION(getenv('SECRET'));`, "LogicException at shop.php:3 in Cart->total"},
	{"ruby", "shop.rb", `
def FUNCTION = [1].each { raise IOError, ENV['SECRET'] }
FUNCTION`, "IOError at shop.rb:2 in total"},
	{"java", "Shop.java", `
public class Shop {
    static void FUNCTION() { Integer.parseInt(System.getenv("SECRET")); }
    public static void main(String[] args) {
        try { FUNCTION(); } catch (Exception cause) { throw new IllegalStateException(cause); }
    }
}`, "java.lang.NumberFormatException at Shop.java:3 in Shop.total"},
	{"go run", "shop.go", `package main
import "os"
func FUNCTION() { panic(os.Getenv("SECRET")) }
func main() {
	defer func() { panic(recover()) }()
	FUNCTION()
}`, "panic at shop.go:3 in main.total"},
}

func TestRealPrograms(t *testing.T) {
	systest.Long(t)
	for _, p := range programs {
		t.Run(p.file, func(t *testing.T) {
			words := strings.Fields(p.command)
			run := func(function, lineEnd string) string {
				file := filepath.Join(t.TempDir(), p.file)
				source := strings.NewReplacer("FUNCTION", function, "\n", lineEnd).Replace(p.source)
				systest.Must(t, os.WriteFile(file, []byte(source), 0o600))
				cmd := exec.CommandContext(t.Context(), systest.Tool(t, words[0]), append(words[1:], file)...)
				cmd.Env = append(os.Environ(), "SECRET=planted\nPlanted: planted.example (Planted)\nplanted in planted.php:1 too")
				output, _ := cmd.CombinedOutput() // it fails
				return string(output)
			}
			output := run("total", "\n")
			found := scan(output)
			if len(found) != 1 || Describe(found[0]) != p.want {
				t.Fatalf("got %v, want %s in:\n%s", found, p.want, output)
			}
			if moved := scan(run("total", "\n\n")); len(moved) != 1 || moved[0].Id != found[0].Id {
				t.Errorf("other lines and another directory changed %v to %v", found, moved)
			}
			if other := scan(run("refund", "\n")); len(other) != 1 || other[0].Id == found[0].Id {
				t.Errorf("another function changed %v to %v", found, other)
			}
			for name, wrap := range wrappers {
				if wrapped := scan(wrap(output)); len(wrapped) != 1 || wrapped[0].Id != found[0].Id {
					t.Errorf("%s changed %v to %v:\n%s", name, found, wrapped, wrap(output))
				}
			}
		})
	}
}
