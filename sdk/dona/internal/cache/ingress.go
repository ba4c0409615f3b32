package cache

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"google.golang.org/protobuf/proto"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// An ingress file is ingressMagic || SHA-256 of the message || protobuf IngressRules.
const ingressMagic = "dona-ingress-file 1\n"

// ingressFile contains a dot, so it cannot be the name of a service.
func ingressFile(scope string) string {
	return fmt.Sprintf("ingress.%.8x", sha256.Sum256([]byte(scope)))
}

// SaveIngress stores the ingress rules that are visible in a scope.
func (d *Dir) SaveIngress(scope string, rules []*donav1.Ingress) error {
	message, err := proto.Marshal(&donav1.IngressRules{Rules: rules})
	if err != nil {
		return err
	}
	if err := os.MkdirAll(d.Path, 0o700); err != nil {
		return err
	}
	sum := sha256.Sum256(message)
	return d.replace(ingressFile(scope), slices.Concat([]byte(ingressMagic), sum[:], message))
}

// LoadIngress returns the rules that SaveIngress stored, or fs.ErrNotExist.
func (d *Dir) LoadIngress(scope string) ([]*donav1.Ingress, error) {
	file := filepath.Join(d.Path, ingressFile(scope))
	b, err := read(file)
	if err != nil {
		return nil, fmt.Errorf("ingress file %s: %w", file, err)
	}
	var list donav1.IngressRules
	b, ok := bytes.CutPrefix(b, []byte(ingressMagic))
	if !ok || len(b) < sha256.Size || sha256.Sum256(b[sha256.Size:]) != [sha256.Size]byte(b) || proto.Unmarshal(b[sha256.Size:], &list) != nil {
		return nil, fmt.Errorf("ingress file %s is corrupt", file)
	}
	return list.GetRules(), nil
}
