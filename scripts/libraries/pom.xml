<!-- The jars that scripts/libraries.sh installs. -->
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>rlock</groupId>
  <artifactId>lock-libraries</artifactId>
  <version>0</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>org.redisson</groupId>
      <artifactId>redisson</artifactId>
      <version>4.8.0</version>
    </dependency>
  </dependencies>
</project>
