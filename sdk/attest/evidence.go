package attest

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
)

const (
	// EvidenceDir is the subdirectory of an attestation that contains evidence. Each
	// file is named by its [EvidenceName].
	EvidenceDir = "evidence"
	// EvidenceSuffix follows <first>-<last> in the name of a segment's evidence archive.
	EvidenceSuffix = ".evidence.tar.gz"

	maxEvidence = 64 << 10
)

// An EvidenceRef is an entry's reference to the data behind a verdict.
type EvidenceRef struct {
	Kind   string `json:"kind"`
	SHA256 string `json:"sha256"` // 64 hex digits
	Bytes  uint64 `json:"bytes"`
}

// EvidenceName is the SHA-256 of data, in hex.
func EvidenceName(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

// EvidenceOf returns the references of an entry, or nil if the entry is malformed.
func EvidenceOf(entry []byte) (refs []EvidenceRef) {
	const member = `},"evidence":`
	at := bytes.Index(entry, []byte(member+"[{"))
	if at < 0 {
		return nil
	}
	if _, err := parseLine(entry); err != nil || json.NewDecoder(bytes.NewReader(entry[at+len(member):])).Decode(&refs) != nil {
		return nil
	}
	return refs
}

// ReadEvidenceArchive calls fn with each item of a segment's evidence archive, after
// checking that it matches its name.
func ReadEvidenceArchive(r io.Reader, fn func(name string, data []byte)) error {
	unzipped, err := gzip.NewReader(r)
	if err != nil {
		return err
	}
	for archive := tar.NewReader(unzipped); ; {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		data, err := io.ReadAll(io.LimitReader(archive, maxEvidence+1))
		if err != nil {
			return err
		}
		if len(data) > maxEvidence || EvidenceName(data) != header.Name {
			return fmt.Errorf("evidence %.80q does not match its hash", header.Name)
		}
		fn(header.Name, data)
	}
}

// evidenceCheck compares the files of an attestation with its entries' references.
type evidenceCheck struct {
	dir               fs.FS
	verified, missing uint64
}

func (c *evidenceCheck) report(r *Report) error {
	for i, entry := range r.Entries {
		for _, ref := range EvidenceOf(entry) {
			name := EvidenceDir + "/" + ref.SHA256
			data, err := readFile(c.dir, name, maxEvidence)
			switch {
			case errors.Is(err, fs.ErrNotExist):
				c.missing++
			case err != nil:
				return err
			case EvidenceName(data) != ref.SHA256:
				return &Fault{Page: name, Chain: r.Service, Seq: r.FirstSeq + uint64(i), Cause: fmt.Sprintf("has evidence %.80q that does not match its hash", ref.Kind)}
			default:
				c.verified++
			}
		}
	}
	return nil
}

func (c *evidenceCheck) describe(r *Result) {
	r.Evidence, r.MissingEvidence = c.verified, c.missing
	if c.verified > 0 {
		r.Checked = append(r.Checked, counted(c.verified, "evidence item")+" verified against the signed hashes")
	}
	if c.missing > 0 {
		r.NotProvable = append(r.NotProvable, "the contents of "+counted(c.missing, "evidence item")+": not in this directory; fetch with --evidence")
	}
}
