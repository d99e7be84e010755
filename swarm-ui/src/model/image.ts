// References to images, written as the command line writes them.

const REFERENCE =
  /^(?:[a-z0-9[][\w.:[\]-]*\/)?[a-z0-9][\w.-]*(?:\/[a-z0-9][\w.-]*)*(?::\w[\w.-]*)?(?:@\w+:[0-9a-f]{32,})?$/i;

/** Whether the text can stand in a URL's path as a reference. The agent checks the whole grammar. */
export function isReference(text: string): boolean {
  return REFERENCE.test(text);
}

function parts(image: string): { name: string; hasTag: boolean; digest?: string } {
  const [name = "", digest] = image.split("@");
  return { name, hasTag: /:[^/]*$/.test(name), digest };
}

export function digestOf(image: string): string | undefined {
  return parts(image).digest;
}

/** Without the digest, if there is a tag. */
export function shortImage(image: string): string {
  const { name, hasTag } = parts(image);
  return hasTag ? name : image;
}

/** Without the parts that Docker Hub's names may leave out. */
function familiar(image: string): string {
  return image.replace(/^(?:index\.)?docker\.io\//, "").replace(/^library\/(?=[^/]+$)/, "");
}

export function withTag(image: string): string {
  const { hasTag, digest } = parts(image);
  return familiar(hasTag || digest ? image : `${image}:latest`);
}

export function withDigest(image: string, digest: string | undefined): string {
  return !digest || digestOf(image) ? image : `${image}@${digest}`;
}
