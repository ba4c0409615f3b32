import Image from "next/image";

export default function Home() {
  return <Image src="/photo.png" alt="A photo" width={640} height={480} />;
}
