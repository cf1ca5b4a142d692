// What applications do with the AWS SDK for JavaScript. Requests go to AWS_ENDPOINT_URL only.

const assert = require("node:assert/strict");
const { randomBytes } = require("node:crypto");
const { Readable } = require("node:stream");
const { S3, GetObjectCommand, PutObjectCommand, paginateListObjectsV2 } = require("@aws-sdk/client-s3");
const { Upload } = require("@aws-sdk/lib-storage");
const { createPresignedPost } = require("@aws-sdk/s3-presigned-post");
const { getSignedUrl } = require("@aws-sdk/s3-request-presigner");

const client = new S3({
  endpoint: process.env.AWS_ENDPOINT_URL,
  region: process.env.AWS_DEFAULT_REGION,
  credentials: { accessKeyId: process.env.AWS_ACCESS_KEY_ID, secretAccessKey: process.env.AWS_SECRET_ACCESS_KEY },
  forcePathStyle: true,
  maxAttempts: 1,
});
const Bucket = "javascript";
const read = async (Key, more) => Buffer.from(await (await client.getObject({ Bucket, Key, ...more })).Body.transformToByteArray());

async function main() {
  await client.createBucket({ Bucket });
  const [small, large] = [randomBytes(100_000), randomBytes(11 << 20)];
  await client.putObject({ Bucket, Key: "a b+ü", Body: small, Metadata: { origin: "node" } });
  // A stream is sent in chunks, with its checksum in a trailer.
  await client.putObject({ Bucket, Key: "stream", Body: Readable.from([small]), ContentLength: small.length });
  await new Upload({ client, params: { Bucket, Key: "large", Body: Readable.from([large]) } }).done();
  await client.copyObject({ Bucket, Key: "copy", CopySource: `${Bucket}/${encodeURIComponent("a b+ü")}` });
  assert.ok((await read("copy")).equals(small) && (await read("stream")).equals(small) && (await read("large")).equals(large));
  assert.deepEqual(await read("large", { Range: "bytes=5242870-5242889" }), large.subarray(5242870, 5242890));
  assert.deepEqual((await client.headObject({ Bucket, Key: "copy" })).Metadata, { origin: "node" });
  await assert.rejects(read("missing"), { name: "NoSuchKey" });
  await assert.rejects(client.putObject({ Bucket, Key: "copy", Body: "x", IfNoneMatch: "*" }), { name: "PreconditionFailed" });

  const upload = await getSignedUrl(client, new PutObjectCommand({ Bucket, Key: "link", Metadata: { album: "summer" } }));
  assert.equal((await fetch(upload, { method: "PUT", body: "by link" })).status, 200);
  const download = await fetch(await getSignedUrl(client, new GetObjectCommand({ Bucket, Key: "link" })));
  assert.deepEqual([await download.text(), download.headers.get("x-amz-meta-album")], ["by link", "summer"]);
  const [{ url, fields }, body] = [await createPresignedPost(client, { Bucket, Key: "form" }), new FormData()];
  Object.entries({ ...fields, file: new Blob(["by form"]) }).forEach(([name, value]) => body.append(name, value));
  assert.equal((await fetch(url, { method: "POST", body })).status, 204);

  const keys = [];
  for await (const page of paginateListObjectsV2({ client, pageSize: 4 }, { Bucket })) {
    keys.push(...page.Contents.map(({ Key }) => Key));
  }
  assert.deepEqual(keys, ["a b+ü", "copy", "form", "large", "link", "stream"]);
  await client.deleteObjects({ Bucket, Delete: { Objects: keys.map((Key) => ({ Key })) } });
  await client.deleteBucket({ Bucket });
}

main();
