// Package image makes immutable copies of programs and computes digests from the copied bytes.
// Package external runs plugins from these copies, so the verified bytes are the ones
// executed.
//
// A binary is copied to sealed memory ([Seal]) or, where that is unsupported, to a private
// directory ([CopyFile]). A script is hashed and copied with its directory ([SumTree],
// [CopyTree]). Executing a copy can briefly fail with ETXTBSY, because a process forked during
// the copy holds it open for writing until its own exec.
package image

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
)

// Limits of what is copied.
const (
	MaxSize  = 512 << 20 // bytes of a file, or of a folder
	MaxFiles = 16_384    // of a folder
)

// ErrNoSeals means that this system has no memory that can be sealed and run.
var ErrNoSeals = errors.New("this system cannot run programs from sealed memory")

// errTooLarge is the end of whatever is over MaxSize.
var errTooLarge = fmt.Errorf("exceeds the limit of %d bytes", MaxSize)

// Sum returns the digest of a file, from its start.
func Sum(f io.ReaderAt) (string, error) {
	sum := sha256.New()
	n, err := io.Copy(sum, io.NewSectionReader(f, 0, MaxSize+1))
	switch {
	case err != nil:
		return "", err
	case n > MaxSize:
		return "", errTooLarge
	}
	return text(sum.Sum(nil)), nil
}

func text(sum []byte) string { return "sha256:" + hex.EncodeToString(sum) }

// CopyFile copies a file, from its start, to a new file that its owner can read and
// run, and returns the digest of what it wrote.
func CopyFile(f io.ReaderAt, to string) (string, error) {
	sum := sha256.New()
	out, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o500)
	if err != nil {
		return "", err
	}
	n, err := io.Copy(io.MultiWriter(out, sum), io.NewSectionReader(f, 0, MaxSize+1))
	if closed := out.Close(); err == nil {
		err = closed
	}
	switch {
	case err != nil:
		return "", err
	case n > MaxSize:
		return "", errTooLarge
	}
	return text(sum.Sum(nil)), nil
}
