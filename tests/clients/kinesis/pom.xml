<!-- The Kinesis Client Library, and the adapter with which it reads streams of DynamoDB. `jars.sha256` as in ../java. -->
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>dev.ringkv</groupId><artifactId>kinesis</artifactId><version>1</version><packaging>pom</packaging>
  <dependencies>
    <dependency><groupId>com.amazonaws</groupId><artifactId>dynamodb-streams-kinesis-adapter</artifactId><version>2.0.1</version></dependency>
  </dependencies>
</project>
