import Link from "next/link";
import Footer from "./footer";

export const dynamic = "force-dynamic";

export default function Layout({ children }) {
  return (
    <html lang="en">
      <body>
        <nav>
          <Link href="/">Home</Link> <Link href="/products">Products</Link> <Link href="/pricing">Pricing</Link>
        </nav>
        {children}
        <Footer />
      </body>
    </html>
  );
}
