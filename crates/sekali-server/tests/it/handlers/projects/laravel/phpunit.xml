<phpunit bootstrap="bootstrap/app.php" convertDeprecationsToExceptions="false" cacheResult="false"/>
