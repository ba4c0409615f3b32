package proxy

import (
	"encoding/binary"
	"hash/crc32"
	"sync/atomic"

	"github.com/klauspost/compress/flate"
	"github.com/klauspost/compress/zstd"
)

const (
	gzipLevel  = 5
	gzipWindow = 32 << 10
	gzipHeader = "\x1f\x8b\x08\x00\x00\x00\x00\x00\x00\xff" // RFC 1952, without optional fields
	zstdWindow = 512 << 10
)

var (
	zstdEncoders = newEncoderPool(newZstdEncoder)
	deflaters    = newEncoderPool(newDeflater)
	lastPartID   atomic.Uint64
)

func newZstdEncoder() (*zstd.Encoder, error) {
	return zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(zstdWindow),
		zstd.WithLowerEncoderMem(true), zstd.WithEncoderCRC(false),
		zstd.WithAllLitEntropyCompression(true)) // or text without repetitions is stored as it is
}

// appendZstd appends a whole body as one frame.
func appendZstd(to, body []byte) ([]byte, error) {
	err := zstdEncoders.use(func(encoder *zstd.Encoder) error {
		to = encoder.EncodeAll(body, to)
		return nil
	})
	return to, err
}

// deflater is a DEFLATE encoder that appends to a slice.
type deflater struct {
	encoder *flate.Writer
	output  []byte
	partID  uint64 // of the last part that it encoded
}

func newDeflater() (*deflater, error) {
	encoder, err := flate.NewWriter(nil, gzipLevel)
	return &deflater{encoder: encoder}, err
}

func (d *deflater) Write(p []byte) (int, error) {
	d.output = append(d.output, p...)
	return len(p), nil
}

// gzipStream encodes one gzip member in parts. Each part can be decoded on arrival and ends on a
// byte boundary, so any deflater can encode the next.
type gzipStream struct {
	partID   uint64 // of the previous part; 0 before the first
	history  []byte // the latest input, up to gzipWindow
	checksum uint32
	size     uint32
}

// appendPart appends the compressed form of part, and after the last one the gzip trailer.
func (g *gzipStream) appendPart(to, part []byte, last bool) ([]byte, error) {
	if g.partID == 0 {
		to = append(to, gzipHeader...)
	}
	err := deflaters.use(func(d *deflater) error {
		d.output = to
		err := g.deflate(d, part, last)
		to, d.output = d.output, nil
		return err
	})
	g.checksum = crc32.Update(g.checksum, crc32.IEEETable, part)
	g.size += uint32(len(part))
	if last {
		to = binary.LittleEndian.AppendUint32(to, g.checksum)
		return binary.LittleEndian.AppendUint32(to, g.size), err
	}
	part = tail(part, gzipWindow)
	kept := copy(g.history, tail(g.history, gzipWindow-len(part)))
	g.history = append(g.history[:kept], part...)
	return to, err
}

func (g *gzipStream) deflate(d *deflater, part []byte, last bool) error {
	if continues := g.partID != 0 && g.partID == d.partID; !continues {
		// Loading history costs almost as much as compressing it, so a small part gets little.
		d.encoder.ResetDict(d, tail(g.history, 4*len(part)))
	}
	g.partID = lastPartID.Add(1)
	d.partID = g.partID
	if _, err := d.encoder.Write(part); err != nil {
		return err
	}
	if last {
		return d.encoder.Close()
	}
	return d.encoder.Flush()
}

func tail(p []byte, limit int) []byte { return p[max(len(p)-limit, 0):] }
