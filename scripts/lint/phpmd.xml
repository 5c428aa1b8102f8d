<?xml version="1.0"?>
<ruleset name="Sekali">
  <rule ref="rulesets/cleancode.xml">
    <!-- Pure functions and named constructors are static. -->
    <exclude name="StaticAccess"/>
  </rule>
  <rule ref="rulesets/codesize.xml"/>
  <rule ref="rulesets/design.xml">
    <!-- It counts every exception and interface that a class names. -->
    <exclude name="CouplingBetweenObjects"/>
  </rule>
  <rule ref="rulesets/unusedcode.xml"/>
</ruleset>
